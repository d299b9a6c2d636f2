"""Test the checks of extra_user_data and users."""

import pytest
import yaml

from imagegen.base.problems import Severity
from tests.helpers.cloud_init import RELEASES, run_in
from tests.specification.specs import (
    PLAIN,
    Fault,
    assert_reported,
    find_problems,
    list_settings_with,
)

SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA=="

FAULTS = {
    "file with a list as path": Fault(
        PLAIN + "extra_user_data:\n  write_files:\n    - {path: /a}\n    - path: [[]]\n",
        ("c.yaml:9:7", "extra_user_data.write_files[1]: ", "path"),
    ),
    "system user that cannot log in": Fault(
        PLAIN + f"users: [{{name: backup, ssh_authorized_keys: [{SSH_KEY}]}}]\n",
        ("users[0]: backup ", "system user"),
        Severity.WARNING,
    ),
    "file that is not a mapping": Fault(
        PLAIN + "extra_user_data: {write_files: [/a]}\n",
        ("extra_user_data.write_files[0]: ", "mapping"),
    ),
    "key that only imagegen sets": Fault(
        PLAIN + "extra_user_data: {network: x}\n", ("extra_user_data.network: ",)
    ),
    "missing module for first boot": Fault(
        PLAIN + "extra_user_data: {cloud_final_modules: [package_update_upgrade_install]}\n",
        ("extra_user_data.cloud_final_modules: ", "scripts_user"),
    ),
    "modules that are not a list": Fault(
        PLAIN + "extra_user_data: {cloud_config_modules: runcmd}\n",
        ("extra_user_data.cloud_config_modules: ", "runcmd"),
    ),
    "missing module for a setting": Fault(
        PLAIN + "ntp: {pools: [a.test]}\nextra_user_data: {cloud_config_modules: [runcmd]}\n",
        ("extra_user_data.cloud_config_modules: ", "the `ntp` setting"),
        Severity.WARNING,
    ),
    "network in extra_user_data": Fault(
        PLAIN + "extra_user_data: {network: {}}\n", ("extra_user_data.network: ", "`network`")
    ),
    "extra_user_data against install.apt": Fault(
        PLAIN + "install: {apt: {proxy: 'http://p'}}\nextra_user_data: {apt: {proxy: q}}\n",
        ("extra_user_data.apt", "install.apt"),
    ),
    "commands that are not a list": Fault(
        PLAIN + "extra_user_data: {runcmd: reboot}\n", ("extra_user_data.runcmd", "list")
    ),
    "command with an unquoted colon": Fault(
        PLAIN + "extra_user_data:\n  runcmd:\n    - ls\n    - echo done: yes\n",
        ("c.yaml:9:7", "extra_user_data.runcmd[1]: ", "quote it"),
    ),
    "word with an unquoted colon": Fault(
        PLAIN + "extra_user_data: {bootcmd: [[sh, -c, echo a: b]]}\n",
        ("extra_user_data.bootcmd[0][2]: ", "quote it"),
    ),
    "merging without mappings": Fault(
        PLAIN + "extra_user_data: {merge_how: 'list(append)+str()'}\n",
        ("extra_user_data.merge_how: ", "`dict` merge rule"),
    ),
    "file with a mapping as content": Fault(
        PLAIN + "extra_user_data: {write_files: [{path: /a, content: {a: 1}}]}\n",
        ("extra_user_data.write_files[0].content: ", "must be a string"),
    ),
    "file of a user that does not exist yet": Fault(
        PLAIN + "extra_user_data: {write_files: [{path: /a, owner: 'root:etcd', defer: true}]}\n",
        ("extra_user_data.write_files[0].owner: ", "the etcd user"),
    ),
    "file with a decimal mode": Fault(
        PLAIN + "extra_user_data: {write_files: [{path: /a, permissions: 600}]}\n",
        ("extra_user_data.write_files[0].permissions: ", '"0600"'),
        Severity.WARNING,
    ),
    "user with a number as name": Fault(
        PLAIN + "extra_user_data: {users: [default, {name: 5}]}\n",
        ("extra_user_data.users[1]: ", "name"),
    ),
    "user with a boolean for sudo": Fault(
        PLAIN + "extra_user_data: {users: [default, {name: ops, sudo: true}]}\n",
        ("extra_user_data.users[1].sudo: ", "NOPASSWD:ALL"),
    ),
    "user listed twice": Fault(
        PLAIN + "users: [{name: me}]\nextra_user_data: {users: [default, {name: me}]}\n",
        ("extra_user_data.users[1]", "me"),
    ),
    "user without an SSH key": Fault(
        PLAIN + "users: [{name: ops, sudo: true}]\n",
        ("users[0]: ops ", "ssh_authorized_keys"),
        Severity.WARNING,
    ),
    "private key": Fault(
        PLAIN + "extra_user_data: {write_files: [{path: /k, content: '-----BEGIN PRIVATE "
        "KEY-----'}]}\n",
        ("extra_user_data.write_files", "private key"),
        Severity.WARNING,
    ),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


_MODULES = """
import cloudinit, pathlib, yaml
etc = pathlib.Path(cloudinit.__file__).parents[5] / "etc/cloud"
config = yaml.safe_load((etc / "cloud.cfg").read_text())
result = {key: value for key, value in config.items() if key.endswith("_modules")}
"""


@pytest.mark.parametrize("version", RELEASES)
def test_default_module_lists_of_cloud_init_are_accepted(version):
    """Accept entries with a frequency, and names with hyphens or underscores."""
    lists = run_in(version, _MODULES)
    settings = (
        "users: [{name: us, ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA==]}]\n"
        "ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA==]\n"
        "install: {apt: {proxy: 'http://p.test'}}\nntp: {pools: [a.test]}\n"
    )
    with_frequency = {
        key: [[name.replace("-", "_"), "once"] for name in lists[key]] for key in lists
    }
    assert len(lists) == 3
    for extra in (lists, with_frequency):
        assert find_problems(PLAIN + settings + yaml.safe_dump({"extra_user_data": extra})) == []


def test_duplicate_user_is_found_in_each_form():
    """Read a name, a list of names and a mapping, as cloud-init does."""
    users = "users: [{name: us, ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA==]}]\n"
    users += "extra_user_data: {users: [us, [them, us], {name: us}, them, {groups: [adm]}]}\n"
    problems = find_problems(PLAIN + users)
    assert [": us " in problem for problem in problems] == [True] * 3


_USED = """
import tempfile, yaml
from cloudinit import util
from cloudinit.config import cc_write_files
from cloudinit import helpers
from cloudinit.distros import ug_util
from cloudinit.distros.debian import Distro
distro = Distro("debian", {"default_user": {"name": "debian"}}, helpers.Paths({}))
def writes(file):
    content = cc_write_files.extract_contents(
        file.get("content", ""), cc_write_files.canonicalize_extraction(file.get("encoding"))
    )
    util.extract_usergroup(file.get("owner"))
    with tempfile.TemporaryDirectory() as folder:
        util.write_file(folder + "/f", content)
def used(extra):
    config = merged(("#cloud-config\\n" + yaml.safe_dump({"hostname": "x", **extra})).encode())
    try:
        for key in ("bootcmd", "runcmd"):
            util.shellify(config.get(key, []))
        for file in config.get("write_files", []):
            writes(file)
        for name, user in ug_util.normalize_users_groups(config, distro)[0].items():
            if user.get("sudo"):
                with tempfile.TemporaryDirectory() as folder:
                    distro.write_sudo_rules(name, user["sudo"], folder + "/rules")
        return config["hostname"] == "x"
    except (AttributeError, KeyError, TypeError):
        return False
result = [used(extra) for extra in yaml.safe_load(sys.stdin.buffer.read())]
"""
STOPS = (
    "{runcmd: [echo done: yes]}",
    "{bootcmd: [echo a: b]}",
    "{runcmd: [5]}",
    "{runcmd: [true]}",
    "{merge_how: 'list(append)+str()'}",
    "{merge_type: [{name: list, settings: [append]}]}",
    "{write_files: [{path: /a, content: 5}]}",
    "{write_files: [{path: /a, content: {a: b}}]}",
    "{write_files: [{path: /a, encoding: 64}]}",
    "{write_files: [{path: /a, owner: 1000}]}",
    "{users: [default, null]}",
    "{users: [{name: [us]}]}",
    "{users: [default, {name: us, sudo: true}]}",
    "{users: [{name: us, sudo: {ALL: yes}}]}",
)
WORKS = (
    "{runcmd: [ls, [sleep, 5], null, 'echo done: yes'], bootcmd: []}",
    "{merge_how: 'dict(recurse_array)+list(append)+str()'}",
    "{merge_type: [{name: list, settings: [append]}, {name: dict, settings: [recurse_list]}]}",
    "{write_files: [{path: /a, content: x, encoding: null, owner: 0}, {path: /b}]}",
    "{users: [default, [us, them], {name: her}, {groups: [adm]}]}",
    "{users: [{name: us, sudo: 'ALL=(ALL) ALL'}, {name: her, sudo: [ALL=(ALL) ALL]}]}",
    "{users: [{name: us, sudo: false}, {name: her, sudo: null}]}",
)


@pytest.mark.parametrize("version", RELEASES)
def test_only_user_data_that_stops_cloud_init_is_an_error(version):
    extras = [yaml.safe_load(extra) for extra in (*STOPS, *WORKS)]
    works = run_in(version, _USED, yaml.safe_dump(extras).encode())
    assert works == [False] * len(STOPS) + [True] * len(WORKS)
    for extra in (*STOPS, *WORKS):
        errors = list_settings_with("error", f"{PLAIN}extra_user_data: {extra}\n")
        assert bool(errors) is (extra in STOPS), extra


#: Names of users, and whether useradd accepts them in Debian 12 and 13.
USER_NAMES = {
    "max.mustermann": True,
    "Max": True,
    "0x12": True,
    "m_x-": True,
    ".max": True,
    "a" * 32: True,
    "a" * 33: False,
    "123": False,
    "..": False,
    "-max": False,
    "max@corp": False,
    "max,x": False,
}


@pytest.mark.parametrize("name", USER_NAMES)
def test_user_name_is_accepted_if_useradd_accepts_it(name):
    text = f'{PLAIN}users: [{{name: "{name}", ssh_authorized_keys: [{SSH_KEY}]}}]\n'
    assert (find_problems(text) == []) is USER_NAMES[name]


def test_files_that_are_written_at_each_boot_cause_a_warning():
    modules = "[[write-files-deferred, always], [scripts-user, always]]"
    [warning] = find_problems(f"{PLAIN}extra_user_data: {{cloud_final_modules: {modules}}}")
    assert "cloud_final_modules[0]" in warning
