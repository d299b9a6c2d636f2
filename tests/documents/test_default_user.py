"""The values that a site gives the image's default user win, with each cloud-init."""

import json

import pytest

from tests.builder.sized_specs import SMALL, SSH_KEY
from tests.helpers.cloud_init import RELEASES, run_in
from tests.helpers.command import Run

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
