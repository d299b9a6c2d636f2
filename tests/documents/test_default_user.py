"""The values that a site gives the image's default user win, with each cloud-init."""

import json

import pytest

from tests.builder.sized_specs import SMALL, SSH_KEY
from tests.helpers.cloud_init import RELEASES, run_in
from tests.helpers.command import Run
from tests.operations.logins.team import ANN, BOB, ME

SITE = {"name": "debian", "shell": "/bin/sh", "sudo": "ALL=(ALL) ALL", "lock_passwd": False}
_NORMALIZE = """
from cloudinit import distros
from cloudinit.distros import ug_util
image = {
    "name": "debian", "lock_passwd": True, "shell": "/bin/bash", "groups": ["adm"],
    "sudo": ["ALL=(ALL) NOPASSWD:ALL"],
}
distro = distros.fetch("debian")("debian", {"default_user": image}, None)
result, _ = ug_util.normalize_users_groups(merged(sys.stdin.buffer.read()), distro)
"""


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
@pytest.mark.parametrize("name", ["debian", "ops"])
def test_the_values_of_the_site_reach_its_user(name, version, tmp_path):
    users = [SITE | {"name": name, "ssh_authorized_keys": [SSH_KEY]}]
    (tmp_path / "cluster.yaml").write_text(
        f"{SMALL}extra_user_data: {json.dumps({'users': users})}"
    )
    assert Run("build", cwd=tmp_path).status == 0
    user_data = (tmp_path / "out/demo/members/demo-1/user-data").read_bytes()
    created = run_in(version, _NORMALIZE, user_data)
    assert (created[name] | {"name": "debian"}).items() >= SITE.items()
    assert (created["debian"]["default"], created["debian"]["groups"]) == (True, "adm")


#: Runs cloud-init's own steps for keys, and keeps the files in memory.
_INSTALL_KEYS = """
from cloudinit import distros, ssh_util
from cloudinit.config import cc_ssh
from cloudinit.distros import ug_util
image, raw = json.load(sys.stdin)
config, result = merged(raw.encode()), {}

def install(keys, name, options=None):
    parser = ssh_util.AuthKeyLineParser()
    new = [parser.parse(key, options=options) for key in keys]
    old = [parser.parse(line) for line in result.get(name, [])]
    result[name] = sorted(ssh_util.update_authorized_keys(old, new).splitlines())

ssh_util.setup_user_keys = install
distro = distros.fetch("debian")("debian", {"default_user": {"name": image}}, None)
users, _ = ug_util.normalize_users_groups(config, distro)
for name, user in users.items():
    install(set(user.get("ssh_authorized_keys", [])), name)
default, _ = ug_util.extract_default(users)
cc_ssh.apply_credentials(config.get("ssh_authorized_keys", []), default, False, "")
"""
LIMITED = f'restrict,command="uptime" {ANN}'
OWN = {"ssh_authorized_keys": [BOB]}


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
@pytest.mark.parametrize(
    ("image", "settings", "expected"),
    [
        ("debian", {}, {"debian": [ME, LIMITED], "root": [ME]}),
        ("debian", {"first_boot": "plain"}, {"debian": [ME, LIMITED], "root": [ME]}),
        ("debian", {"ssh": {"user": "root"}}, {"debian": [ME, LIMITED], "root": [ME, LIMITED]}),
        ("root", {}, {"root": [ME, LIMITED]}),
        ("root", {"ssh": {"user": "root"}}, {"root": [ME, LIMITED]}),
        (
            "debian",
            {"users": [{"name": "debian", **OWN}]},
            {"debian": [ME, LIMITED, BOB], "root": [ME]},
        ),
        (
            "debian",
            {"extra_user_data": {"user": {"name": "ops", **OWN}}},
            {"ops": [ME, LIMITED, BOB], "root": [ME]},
        ),
        (
            "debian",
            {"ssh": {"user": "root"}, "extra_user_data": {"users": [{"name": "root", **OWN}]}},
            {"debian": [ME, LIMITED], "root": [ME, LIMITED, BOB]},
        ),
    ],
)
def test_no_account_gets_a_key_without_its_options(image, settings, expected, version, tmp_path):
    more = settings | {"ssh_authorized_keys": [ME, LIMITED]}
    spec = {"cluster": "demo", "members": [{"name": "a", "address": "192.0.2.1"}]} | more
    (tmp_path / "cluster.yaml").write_text(json.dumps(spec))
    run = Run("build", cwd=tmp_path)
    assert run.status == 0, run.err
    user_data = (tmp_path / "out/demo/members/a/user-data").read_text()
    installed = run_in(version, _INSTALL_KEYS, json.dumps([image, user_data]).encode())
    assert installed == {name: sorted(lines) for name, lines in expected.items()}
