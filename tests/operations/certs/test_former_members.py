"""A removed member loses its access to the client port, or `diff --ssh` says that it has not."""

import re

import pytest

from imagegen.on_member.scripts import apply
from imagegen.pki.model import Role
from tests.harness.simulation.operator import DIFF, SSH, is_accepted, read_certificate, read_pki
from tests.helpers.kinds import list_kinds

REMOVE = ("member", "remove", "cluster.yaml", "c")


def list_accepting(simulated, credential):
    servers = (simulated[name].server for name in "ab")
    return [server.name for server in servers if server.accepts(read_certificate(credential), "")]


def delete_from_spec(simulated):
    text, count = re.subn(r".*name: c\b.*\n", "", simulated.path.read_text())
    assert count == 1
    simulated.path.write_text(text)


def test_a_removal_over_ssh_revokes_without_a_restart(simulated):
    own, starts = read_pki(simulated).members["c"], simulated["a"].server.starts
    assert is_accepted(simulated, own.server)
    simulated.imagegen(*REMOVE, "--ssh")
    assert (list_accepting(simulated, own.server), simulated["a"].server.starts) == ([], starts)
    assert not read_pki(simulated).get_revoked_at(Role.PEER)
    delete_from_spec(simulated)
    simulated.imagegen(*DIFF)


def test_a_member_that_misses_that_revocation_does_not_fail_the_removal(simulated, monkeypatch):
    own = read_pki(simulated).members["c"]
    install = apply.install_new_files

    def fail_on_b(config, files):
        if config["member"] == "b":
            raise OSError("the disk is damaged")
        install(config, files)

    monkeypatch.setattr(apply, "install_new_files", fail_on_b)
    output = simulated.imagegen(*REMOVE, "--ssh")
    assert "missed-revocation" in list_kinds(output, about="warning")
    assert list_accepting(simulated, own.server) == ["b"]


def test_a_removal_does_not_ask_for_the_passphrase(simulated):
    (simulated.folder / "word").write_text("a long passphrase")
    simulated.imagegen("store", "passphrase", "cluster.yaml", "--new-passphrase-file", "word")
    output = simulated.imagegen(*REMOVE, "--ssh")
    assert "certs revoke cluster.yaml --member c --ssh" in output
    assert list_accepting(simulated, read_pki(simulated).members["c"].server) == ["a", "b"]


@pytest.mark.slow
def test_a_former_member_with_access_is_a_difference(simulated):
    simulated.imagegen(*REMOVE)
    output = simulated.imagegen(*DIFF, status=2)
    assert "was removed from the cluster" in output
    assert "not yet added" not in output
    delete_from_spec(simulated)
    simulated.imagegen("apply", "cluster.yaml", *SSH)
    remedy = "certs revoke cluster.yaml --member c --ssh"
    assert remedy in simulated.imagegen(*DIFF, status=2)
    simulated.imagegen(*remedy.split(), "--yes")
    simulated.imagegen(*DIFF)
