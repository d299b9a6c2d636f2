"""Test imagegen.documents.cloud_config: the operator's settings together with imagegen's."""

import pytest
import yaml

from imagegen.documents import guest
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from tests.conftest import EXAMPLES, NOW, make_cluster
from tests.documents.rendered import documents
from tests.helpers.cloud_init import RELEASES, VERSIONS, merged, run_in
from tests.helpers.guest_root import GuestRoot

EXTRA = """
users: [{name: us, groups: [adm]}]
extra_user_data:
  packages: [htop, [libc6, "2.36"]]
  timezone: Europe/Berlin
  write_files:
    - {path: /etc/motd, content: "hello: {{ world }}\\n", append: true}
    - path: /opt/run.sh
      permissions: "0755"
      content: |
        #!/bin/sh
        echo "ä"
  bootcmd: [touch /zero]
  runcmd: [touch /one, [touch, /two]]
  users: [default, {name: them, sudo: null}]
  ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== them]
  power_state: {mode: poweroff, timeout: 30, condition: false}
"""


def user_data_of(text: str) -> bytes:
    """Return the user-data of the first member."""
    cluster = make_cluster(text)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    return render_node(cluster, cluster.members[0], pki, Templates()).user_data.encode()


def extended(extra: str, more: str = "") -> bytes:
    """Return the user-data of a small spec with this extra_user_data."""
    text = (EXAMPLES / "smallest.yaml").read_text()
    return user_data_of(f"{text}{more}\nextra_user_data: {extra}\n")


@pytest.mark.programs
@pytest.mark.parametrize("version", VERSIONS)
def test_extra_user_data_is_appended(version):
    """Load the operator's settings unchanged, after imagegen's own."""
    text = (EXAMPLES / "smallest.yaml").read_text() + EXTRA
    config = merged(version, user_data_of(text))
    extra = yaml.safe_load(text)["extra_user_data"]
    for key in ("packages", "timezone", "power_state"):
        assert config[key] == extra[key]
    for key in ("bootcmd", "write_files", "runcmd"):
        required = len(config[key]) - len(extra[key])
        assert required > 0
        assert config[key][required:] == extra[key]
    assert [user if isinstance(user, str) else user["name"] for user in config["users"]] == [
        "default", "us", "default", "them",
    ]  # fmt: skip
    assert config["ssh_authorized_keys"] == extra["ssh_authorized_keys"]


def test_users_include_the_images_default_user():
    """Keep the default user if the spec adds another one."""
    config = yaml.safe_load(documents("hardened").user_data)
    assert config["users"][0] == "default"
    # Debian has a group with this name, so useradd could not create one for the user.
    assert config["users"][1]["name"] == "operator"
    assert config["users"][1]["no_user_group"] is True
    assert config["apt"]["preserve_sources_list"] is False
    assert config["ntp"]["servers"] == ["10.20.0.123"]


TIMED = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\nntp: {servers: [10.0.0.9]}\n"
CHRONY = "install: {extra_packages: [chrony=4.6.1-3]}\n"


def test_ntp_servers_are_for_the_installed_client():
    """Configure chrony if the spec installs it; cloud-init cannot configure other clients."""
    plain = {"enabled": True, "servers": ["10.0.0.9"]}
    for install, ntp in {
        "": plain,
        "install: {extra_packages: [htop]}\n": plain,
        "install: {extra_packages: [openntpd]}\n": plain,
        "install: {extra_packages: [ntp]}\n": plain,
        CHRONY: plain | {"ntp_client": "chrony"},
    }.items():
        assert yaml.safe_load(user_data_of(TIMED + install))["ntp"] == ntp


_CLIENT = """
import cloudinit, pathlib, types
from cloudinit.config import cc_ntp
ntp = merged(sys.stdin.buffer.read())["ntp"]
templates = pathlib.Path(cloudinit.__file__).parents[5] / "etc/cloud/templates"
client = cc_ntp.select_ntp_client(ntp["ntp_client"], types.SimpleNamespace(name="debian"))
template = templates / client["template_name"].replace("{distro}", "debian.tmpl")
with tempfile.NamedTemporaryFile("r") as file:
    cc_ntp.write_ntp_config_template(
        "debian", servers=ntp["servers"], path=file.name, template_fn=str(template)
    )
    result = client["confpath"], pathlib.Path(file.name).read_text()
"""


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_cloud_init_configures_the_selected_ntp_client(version):
    """Return chrony's configuration file."""
    path, settings = run_in(version, _CLIENT, user_data_of(TIMED + CHRONY))
    assert path == "/etc/chrony/chrony.conf"
    assert "server 10.0.0.9 iburst" in settings.splitlines()


_DEFAULT_USER = """
from cloudinit.distros import ug_util
class Distro:
    def get_default_user(self): return {"name": "debian"}
users, _ = ug_util.normalize_users_groups(merged(sys.stdin.buffer.read()), Distro())
result = ug_util.extract_default(users)[0]
"""
KEY = "ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me]"


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
@pytest.mark.parametrize(
    ("users", "more", "who"),
    [
        ("[{name: backup, system: true}]", KEY, "debian"),
        ("[{name: backup, system: true}]", "", "debian"),  # the platform may provide its SSH key
        ("[]", KEY, "debian"),
        ("[default, backup]", KEY, "debian"),
        (f"[{{name: me, {KEY}}}]", KEY, "debian"),
        (f"[{{name: me, {KEY}}}]", "", None),
        ("[{name: me, lock-passwd: false, passwd: $6$x}]", "", None),
    ],
)
def test_additional_users_do_not_lock_out_the_operator(version, users, more, who):
    """Keep the default user for its SSH keys, unless other users can log in."""
    assert run_in(version, _DEFAULT_USER, extended(f"{{users: {users}}}", more)) == who


_FILES = """
import inspect, pathlib, tempfile
from unittest import mock
from cloudinit import util
from cloudinit.config import cc_write_files
files = [file for file in merged(sys.stdin.buffer.read())["write_files"] if "/opt/" in file["path"]]
with tempfile.TemporaryDirectory() as folder, mock.patch.object(util, "chownbyname"):
    for file in files:
        file["path"] = folder + file["path"]
    ssl = [None] * (len(inspect.signature(cc_write_files.write_files).parameters) - 3)
    cc_write_files.write_files("", files, "root:root", *ssl)
    written = sorted(path for path in pathlib.Path(folder).rglob("*") if path.is_file())
    result = [(path.name, oct(path.stat().st_mode & 0o7777), path.read_text()) for path in written]
"""


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_operators_files_have_the_intended_mode_and_content(version):
    """Accept an octal mode without quotes, and a file without content."""
    user_data = extended(
        "{write_files: [{path: /opt/a, permissions: 0600, content: a}, {path: /opt/b, content: }, "
        '{path: /opt/c, permissions: "0640", content: c}]}'
    )
    written = [["a", "0o600", "a"], ["b", "0o644", ""], ["c", "0o640", "c"]]
    assert run_in(version, _FILES, user_data) == written
    modes = [file.get("permissions") for file in yaml.safe_load(user_data)["write_files"]]
    assert modes[-3:] == ["0600", None, "0640"]


_MARKS = """
import sys
from cloudinit.helpers import FileSemaphores
from cloudinit.settings import PER_INSTANCE
marks = FileSemaphores(sys.stdin.read())
for module in ("write-files", "runcmd", "scripts-user"):
    with marks.lock(f"config-{module}", PER_INSTANCE):
        pass
result = None
"""
INSTANCE = documents("icc-etcd").member.instance_id


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize(
    ("kept", "again"),
    [
        ({}, True),
        ({guest.TAKEN: "of-an-earlier-life"}, True),
        ({guest.TAKEN: INSTANCE}, False),
        ({guest.get_finished_path(INSTANCE): "healthy"}, False),
    ],
)
def test_cloud_init_repeats_its_work_after_a_power_cut(tmp_path, version, kept, again):
    """Remove cloud-init's marks until the seed is on the disk, because they outlive lost files."""
    bootcmd = yaml.safe_load(documents("icc-etcd").user_data)["bootcmd"]
    root = GuestRoot(tmp_path)
    marks = root.locate("/var/lib/cloud/instance/sem")

    def boots() -> str:
        root.run_commands(bootcmd)
        console = root.locate(guest.CONSOLE)
        return console.read_text() if console.exists() else ""

    assert boots() == ""
    run_in(version, _MARKS, str(marks).encode())
    assert len(list(marks.iterdir())) == 3
    for path, text in kept.items():
        root.write(path, text)
    assert ("cloud-init starts again" in boots()) is again
    assert marks.exists() is not again


def test_timers_start_without_a_reboot() -> None:
    command = yaml.safe_load(extended("{}", "renewal: {}"))["runcmd"][-1]
    assert {"enable", "--now", "imagegen-renewal.timer"} <= set(command.split())


def test_first_boot_continues_after_a_reboot() -> None:
    commands = yaml.safe_load(documents("smallest").user_data)["runcmd"]
    assert "systemctl enable imagegen-firstboot.service" in commands
