"""A command that gives the store something irreplaceable says once to back it up."""

import pytest

from tests.harness.simulation.operator import BUILD
from tests.helpers.command import edit
from tests.helpers.releases import install_section

RELEASE = install_section("3.5.37")
REMINDER = "imagegen store backup "


@pytest.mark.parametrize(
    ("command", "reminders"),
    [
        ("certs rotate-ca --peer", 1),
        ("certs renew --client app --new-keys", 1),
        ("certs revoke --serial 7", 1),
        ("member remove cluster.yaml c", 1),
        ("snapshot restore cluster.yaml saved.db --yes", 1),
        ("certs revoke --serial 7 --dry-run", 0),
        ("certs renew --client app", 0),
        ("apply", 0),
    ],
)
def test_which_commands_remind(simulated, command, reminders):
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    done = simulated.try_imagegen(*command.split())
    assert (done.returncode, done.stderr.count(REMINDER)) == (0, reminders)


def test_a_command_that_fails_after_the_change_reminds_too(simulated):
    simulated.stop("c")
    simulated.etcd.pass_time(30)
    simulated.pki.rename(simulated.folder / "my keys")
    command = ("member", "replace", "cluster.yaml", "c", "--wait=1s", "--pki=my keys")
    assert f"{REMINDER}FILE --pki 'my keys'\n" in simulated.imagegen(*command, status=1)


@pytest.mark.parametrize(
    "clients", ["{name: app}, {name: new}]", "{name: app}]\nauthentication: true\n" + RELEASE]
)
def test_a_build_reminds_once(simulated, clients):
    simulated.imagegen("status")
    edit(simulated.path, "{name: app}]", clients)
    assert simulated.imagegen(*BUILD).count(REMINDER) == 1
    assert REMINDER not in simulated.imagegen(*BUILD)
