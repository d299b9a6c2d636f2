"""When `member install` may run install.sh. What that script does has its own tests."""

import json
import re
from datetime import timedelta
from ipaddress import ip_address
from unittest.mock import Mock

import pytest

from imagegen.documents import guest
from imagegen.documents.output_names import SCRIPT
from tests.harness.simulation import scripts
from tests.harness.simulation.ssh import SimulatedHost
from tests.helpers.kinds import list_kinds

INSTALL = ("member", "install", "--ssh", "--wait", "0s")


@pytest.fixture
def installed(monkeypatch):
    """Let every machine pass its check. Return the members whose installation has started."""
    names, run_other_script = [], SimulatedHost.run_script

    def run_script(host, folder, command, *arguments):
        script = folder.contents[SCRIPT]
        if b"sh install.sh check" not in script:
            return run_other_script(host, folder, command, *arguments)
        if command[-1] == "check":
            assert b"PRIVATE KEY-----" not in script
        else:
            names.append(folder.name)
        return 0

    monkeypatch.setattr(SimulatedHost, "run_script", run_script)
    return names


@pytest.fixture
def new(simulated):
    """Return machines on which no etcd answers."""
    simulated.imagegen("build", "--force", "--target", "existing")
    for name in simulated.names:
        simulated.stop(name)
    return simulated


def test_it_installs_only_after_a_yes(new, installed):
    new.imagegen(*INSTALL, "--dry-run")
    assert new.try_imagegen(*INSTALL, typed="n\n").returncode
    assert not installed
    new.imagegen(*INSTALL, "--yes")
    assert installed == new.names


def test_one_unreachable_machine_leaves_all_unchanged(new, installed):
    new.power_off("c")
    assert "timed out" in new.imagegen(*INSTALL, "--yes", status=1)
    assert not installed


def test_a_new_cluster_is_refused_after_its_deadline(new, installed):
    late = new.load_model().bootstrap_until + timedelta(days=1)
    refusal = new.imagegen(*INSTALL, "--yes", "--now", late.isoformat(), status=1)
    assert "deadline-passed" in list_kinds(refusal)
    assert not installed


def test_an_old_store_is_refused(simulated, installed, tmp_path):
    simulated.imagegen("build", "--force", "--member", "c", "--target", "existing")
    colleague = simulated.share_with(tmp_path / "colleague")
    simulated.imagegen("certs", "renew", "--ssh", "--yes")
    assert "old-store" in list_kinds(colleague.imagegen(*INSTALL, "--yes", status=1))
    assert not installed


def test_every_obstacle_is_shown(new, monkeypatch):
    def refuse(_host, _folder, _command, say, _files):
        for line in ("imagegen: one", "hint: first", "imagegen: two", "hint: second"):
            say(line)
        return 1

    monkeypatch.setattr(SimulatedHost, "run_script", refuse)
    output = new.imagegen(*INSTALL, "--yes", "--member", "a", status=1)
    assert "a: one\nhint: first\nerror: a: two\nhint: second" in output


def test_each_member_gets_the_uninstall_script_that_a_removal_names(simulated):
    simulated.imagegen("build", "--force", "--member", "c", "--target", "existing")
    simulated["c"].write(guest.EXISTING, b"")
    simulated.imagegen("apply", "--ssh", "--yes")
    scripts = [simulated[name].server.locate(guest.UNINSTALL_SCRIPT) for name in "bc"]
    assert [script.exists() for script in scripts] == [True, True]
    assert "--wait-for" in simulated.imagegen("reboot", "--ssh", "--dry-run")
    output = simulated.imagegen("member", "remove", "cluster.yaml", "c")
    assert (guest.UNINSTALL_SCRIPT in output, "delete its machine" in output) == (True, False)
    assert "certs revoke cluster.yaml --member c" in output


def test_a_machine_without_the_member_is_not_renamed(simulated):
    simulated.imagegen("apply")
    simulated["b"].server.locate(guest.ETCD_DEFAULTS).unlink()
    refusal = scripts.run_script(simulated["b"], simulated.get_script("a", "apply")).stderr
    assert ("is not installed" in refusal, "hostnamectl" in refusal) == (True, False)


@pytest.mark.parametrize(
    ("result", "unit_status", "status", "words"),
    [
        ({"state": "healthy"}, 3, 0, "done"),
        ({"state": "waiting", "reason": "it is a learner"}, 0, 0, "has joined as a learner"),
        ({"state": "refused"}, 0, 1, "first-boot-refused"),
        ({"state": "failed"}, 3, 1, "first-boot-failed"),
        ({"state": "failed", "hint": "retrying"}, 0, 1, "failed: why (hint: retrying)"),
        ({"state": "healthy", "instance_id": "earlier"}, 3, 1, "has not reported yet"),
        (None, 0, 1, "does not contain a result"),
        ({}, 255, 1, "connection was lost"),
    ],
)
@pytest.mark.usefixtures("installed")
def test_first_boot_is_followed_to_its_result(
    simulated, monkeypatch, result, unit_status, status, words
):
    own = {"instance_id": simulated.load_model().members[0].instance_id, "reason": "why"}

    content = b"{" if result is None else json.dumps(own | result).encode()
    monkeypatch.setattr(SimulatedHost, "run", lambda *_: unit_status)
    monkeypatch.setattr(SimulatedHost, "read_file", lambda *_: [content], raising=False)
    simulated.imagegen("build", "--force", "--member", "a", "--target", "existing")
    assert words in simulated.imagegen(*INSTALL, "--wait", "9s", "--yes", status=status)


def test_a_reboot_warns_only_of_the_machine_on_which_it_runs(simulated, monkeypatch):
    monkeypatch.setattr(
        "imagegen.operations.reboot.find_source_address", lambda _: ip_address("192.0.2.12")
    )
    monkeypatch.setattr(SimulatedHost, "run", Mock(side_effect=[0, 1, 1]))
    output = simulated.imagegen("reboot", "--ssh", "--dry-run", "--if-required")
    assert re.findall(r"(\w+): is the machine on which", output) == ["b"]
    assert (output.count("would reboot"), output.count("does not need a reboot")) == (1, 2)
