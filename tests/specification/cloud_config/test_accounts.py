"""Groups with the name of a user, compared with cloud-init and useradd below a temporary root."""

import json
from pathlib import Path

import pytest

from imagegen.documents.cloud_config import compose_system_settings
from imagegen.documents.contents import MachineSources
from imagegen.documents.plain_config import compose_plain_config
from imagegen.documents.site_config import merge_extra_user_data
from imagegen.documents.templates import Templates
from tests.conftest import make_cluster, require_program
from tests.helpers.cloud_init import RELEASES, run_in
from tests.helpers.releases import install_section
from tests.specification.specs import PLAIN, find_written, list_problems, parse_clean

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
OPS = f"users: [{{name: ops, ssh_authorized_keys: [{KEY}], groups: [%s]}}]\n"
EXTRA = "extra_user_data: {%s}\n"
#: Settings, and the user that cannot be created on Debian.
CASES = [
    (OPS % "debian", "debian"),
    (OPS % "sudo" + EXTRA % "groups: [ops]", "ops"),
    (OPS % "app" + EXTRA % "users: [app]", "app"),
    (EXTRA % "groups: {debian: [root]}", "debian"),
    (EXTRA % "users: [default, {name: a, groups: 'adm, a'}]", "a"),
    (EXTRA % "users: [{name: a, primary-group: b, groups: c}, {name: b}]", "b"),
    (EXTRA % "users: [{name: operator}]", "operator"),
    (OPS % "core" + EXTRA % "user: {name: core}", "core"),
    (OPS % "ops, ubuntu", ""),
    (OPS % "debian" + EXTRA % "user: {name: core}", ""),
    (EXTRA % "users: [{name: a}, {name: b, groups: [a]}, {name: admin}]", ""),
    (
        EXTRA
        % "groups: [a, b], users: [{name: a, primary_group: a}, {name: b, no_user_group: true}]",
        "",
    ),
]
DEBIAN = f"{PLAIN}distribution: debian-13\n"


@pytest.mark.parametrize(("settings", "user"), CASES)
def test_a_group_with_the_name_of_a_later_user_blocks_seeds(settings: str, user: str) -> None:
    problems = list_problems(DEBIAN + settings)
    assert [(p.blocks_seeds, f"user {user}," in p.what) for p in problems] == [(True, True)] * bool(
        user
    )


def test_the_hint_keeps_the_user_and_the_group() -> None:
    text = DEBIAN + EXTRA % "groups: [app], users: [{name: app}]"
    [written] = find_written(list_problems(text)[0])
    parse_clean(text.replace("name: app", f"name: app, {written}"))


def test_the_default_user_depends_on_the_image() -> None:
    assert list_problems(PLAIN + OPS % "ubuntu")[0].blocks_seeds
    [problem] = list_problems(f"{DEBIAN}install: {{mode: preinstalled}}\n{OPS % 'debian'}")
    assert not problem.blocks_seeds


#: Creates the accounts in cloud-init's order, and returns the first user that useradd rejects.
_CREATE = """
from cloudinit import distros, subp
from cloudinit.distros import ug_util
root, config = json.load(sys.stdin)
os.environ["PATH"] += ":/usr/sbin"
run = subp.subp
def run_below_root(command, *_, **__):
    assert command[0] in ("useradd", "groupadd", "usermod"), command
    return run([command[0], "--prefix", root, *(word for word in command[1:] if word != "-m")])
subp.subp = run_below_root
util.system_is_snappy = lambda: False
util.is_user = lambda name: f"\\n{name}:" in "\\n" + open(root + "/etc/passwd").read()
util.is_group = lambda name: f"\\n{name}:" in "\\n" + open(root + "/etc/group").read()
distro = distros.fetch("debian")("debian", {"default_user": {"name": "debian"}}, None)
users, groups = ug_util.normalize_users_groups(config, distro)
for name, members in groups.items():
    distro.create_group(name, members)
result = ""
for name, settings in users.items():
    try:
        distro.add_user(name, **settings)
    except subp.ProcessExecutionError as error:
        assert error.exit_code == 9, error
        result = result or name
"""


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_useradd_fails_for_the_same_users(version: str, tmp_path: Path) -> None:
    require_program("useradd")
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/login.defs").write_text("USERGROUPS_ENAB yes\n")  # as in Debian and Ubuntu
    for settings, user in CASES:
        (tmp_path / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
        (tmp_path / "etc/group").write_text("root:x:0:\noperator:x:37:\nusers:x:100:\n")
        cluster = make_cluster(DEBIAN + settings)
        config = compose_system_settings(cluster.spec, cluster.members[0])
        config = {"users": ["default"]} | merge_extra_user_data(
            config, cluster.spec.extra_user_data
        )
        assert run_in(version, _CREATE, json.dumps([str(tmp_path), config]).encode()) == user, (
            settings
        )


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_a_plain_member_has_group_etcd_even_if_useradd_creates_no_groups(version, tmp_path):
    require_program("useradd")
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/login.defs").write_text("USERGROUPS_ENAB no\n")
    (tmp_path / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (tmp_path / "etc/group").write_text("root:x:0:\nusers:x:100:\n")
    cluster = make_cluster(f"{DEBIAN}first_boot: plain\n{install_section('3.6.17')}")
    sources = MachineSources(cluster=cluster, member=cluster.members[0], templates=Templates())
    config = compose_plain_config(sources, [], {})
    assert not run_in(version, _CREATE, json.dumps([str(tmp_path), config]).encode())
    assert "\netcd:" in (tmp_path / "etc/group").read_text()


@pytest.mark.parametrize("setting", ["users: [{name: '%s'}]", "users: ['a, %s']", "user: '%s'"])
@pytest.mark.parametrize("name", ["${admin_user}", "$USERNAME", "@USER@"])
@pytest.mark.parametrize(
    ("distribution", "blocks"),
    [("debian-13", [True]), ("debian-12", []), ("ubuntu-26.04", [False])],
)
def test_a_name_is_judged_by_the_useradd_of_the_distribution(setting, name, distribution, blocks):
    problems = list_problems(f"{PLAIN}distribution: {distribution}\n" + EXTRA % (setting % name))
    assert [p.blocks_seeds for p in problems if "nobody could log in" in p.what] == blocks


@pytest.mark.parametrize("name", ["Ann.Lee", "1st", "host$", "${imagegen.cluster}-admin"])
def test_an_unusual_name_that_useradd_accepts_is_not_reported(name):
    for start in (PLAIN, DEBIAN):
        parse_clean(start + EXTRA % f"users: [{{name: '{name}'}}]")


@pytest.mark.parametrize(
    ("user", "blocks"),
    [
        ("{name: ''}", [True]),
        ("{name: 'a,b'}", [True]),
        ("'a,b,'", []),
        ("{name: ops, groups: [domain admins]}", [False]),
        ("{name: ops, primary_group: $GROUP}", [False]),
        ("{name: ops, groups: 'adm, sudo', primary_group: '100'}", []),
    ],
)
def test_other_entries_for_which_useradd_fails(user, blocks):
    problems = list_problems(f"{PLAIN}distribution: debian-13\n" + EXTRA % f"users: [{user}]")
    assert [p.blocks_seeds for p in problems if "nobody could log in" in p.what] == blocks
