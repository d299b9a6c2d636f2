"""With the spec of `init`, the printed steps log in as a user that the platform creates."""

import re

import pytest

from imagegen.specification.starter import build_starter_spec
from imagegen.targets.target import Addressing, list_targets
from tests.helpers.command import Run

#: Who gets the SSH keys on Debian and on Ubuntu. Azure creates the user of its command.
USERS = {
    **dict.fromkeys(("cloudstack", "gce", "nutanix", "oci", "openstack"), ("debian", "ubuntu")),
    **dict.fromkeys(("hetzner", "linode"), ("root", "root")),
    "azure": None,
    "ec2": ("admin", "ubuntu"),
    "multipass": ("ubuntu", "ubuntu"),
}
DISTRIBUTIONS = ("debian-13", "ubuntu-26.04")


def write_starter(distribution: str) -> str:
    return build_starter_spec(
        cluster="c", members=1, first_address="192.0.2.11", distribution=distribution
    )


def print_steps(folder, spec: str, target: str) -> str:
    (folder / "c.yaml").write_text(spec)
    run = Run("build", "c.yaml", "--target", target, cwd=folder)
    assert run.status == 0, run.err
    return run.out


def test_every_cloud_with_steps_is_listed():
    targets = list_targets().values()
    clouds = {t.name for t in targets if t.addressing is Addressing.BY_PLATFORM and not t.dead_end}
    assert clouds - {"existing", "generic", "terraform"} == set(USERS)


@pytest.mark.sampled(7)
@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@pytest.mark.parametrize("target", USERS)
def test_the_steps_log_in_as_the_platforms_user(target, distribution, tmp_path):
    spec = write_starter(distribution)
    steps = print_steps(tmp_path, spec, target)
    [login] = re.findall(r"Set ssh.user to (\S+)", steps) or re.findall(r"  user: (\S+)", spec)
    if target == "azure":
        assert re.findall(r"az vm create .* --admin-username (\S+)", steps) == [login]
    else:
        assert login == USERS[target][DISTRIBUTIONS.index(distribution)]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("target", ["azure", "hetzner"])
@pytest.mark.parametrize("users", ["users: [{name: ops}]", "extra_user_data: {user: {name: ops}}"])
def test_a_user_of_the_seed_needs_no_step(target, users, tmp_path):
    spec = write_starter("debian-13").replace("user: debian", "user: ops") + users
    assert not re.search("ssh.user|--admin-username", print_steps(tmp_path, spec, target))
