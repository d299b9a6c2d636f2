"""After a move, backups and a new CA for peers work by their pages, on members with systemd."""

import pytest

from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Packaged
from tests.real_etcd.backups import follow_set_up, offer_packages, serving_backups
from tests.real_etcd.old_cluster import NAMES, add_machines, list_commands

pytestmark = [pytest.mark.etcd, pytest.mark.full]


class NewMachine(Packaged):
    def boot(self) -> None:
        self.ip("route add default via 10.0.0.1")  # to the mirror and the repository
        super().boot()


@pytest.mark.parametrize("etcd", ["3.4"])
def test_backups_and_a_peer_ca(move):
    """The old CA is only minutes old, so the members' first certificates start with it."""
    [adopt] = list_commands("From a cluster made by hand")
    [rotate] = list_commands("After the last old member")
    add_machines(move, NAMES)
    move.form()
    move.adopt(adopt)
    cluster = move.cluster
    cluster.machine_kind = NewMachine
    cluster.operator.ip("address add 192.0.2.1/32 dev lo")
    with cluster.serving(offer_packages(move.folder)), serving_backups(cluster, move.folder):
        assert move.follow_status() == ["replace"] * 3
        ssh = Ssh(cluster, move.folder / "ssh")
        with move.written_to():
            assert "peer-ca: replaced" in ssh.imagegen(*rotate.split()[1:], cwd=move.folder)
        assert not move.read_hint("shared-ca")
        output = follow_set_up(cluster, move.folder)
    assert "If it is new, create it: imagegen backup now" in output
    assert "saved a backup" in output
