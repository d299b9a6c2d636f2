"""`status --ssh` reports what first boot has recorded."""

import json
from dataclasses import replace

import pytest

from imagegen.documents import guest
from imagegen.health.machine_check import FirstBootResult, MachineFacts
from tests.health.builders import answering, build_report, get_finding, silent
from tests.helpers.kinds import list_kinds


def record(cluster, name: str, **fields: object) -> None:
    result = {"cluster_id": f"{cluster.etcd.cluster_id:x}", "step": "install", "hint": "retrying"}
    cluster[name].write(guest.RESULT, json.dumps(result | fields, indent=2).encode())


def test_the_reason_replaces_the_guesses(simulated):
    simulated.stop("b")
    record(simulated, "b", state="installing", reason="the mirror is down")
    assert "status cluster.yaml --ssh" in simulated.imagegen("status", status=1)
    done = simulated.try_imagegen("status", "--ssh", "--wait", "1m")
    line = "b: first boot: installing: the mirror is down"
    assert (line in done.stderr, line in done.stdout) == (True, True)  # while waiting, and after
    assert "unreachable" not in list_kinds(done.stdout)


def test_a_finished_first_boot_shows_only_the_errors_of_the_site(simulated):
    record(simulated, "b", state="healthy", reason="", site_errors=["no-such-package"])
    simulated["c"].write(guest.RESULT, b"[1]")
    assert "no-such-package" in simulated.imagegen("status", "--ssh")
    simulated.stop("b")
    assert "unreachable" in list_kinds(simulated.imagegen("status", "--ssh", status=1))


def test_a_missing_mount_is_named(simulated):
    simulated["b"].write(guest.MOUNTS_DROPIN, b"AssertPathIsMountPoint=/no/such/volume\n")
    simulated.stop("b")
    assert "needs a mount at /no/such/volume" in simulated.imagegen("status", "--ssh", status=1)


@pytest.mark.parametrize(
    ("is_up", "fields", "kind", "hint"),
    [
        (False, {}, "first-boot", "journalctl"),
        (False, {"state": "refused", "hint": "its own hint"}, "refused-start", "its own hint"),
        (False, {"step": "site"}, "first-boot", "for your commands"),
        (False, {"cluster_id": "f0"}, "first-boot", "seed of another cluster (f0)"),
        (True, {"step": "scrub"}, "first-boot", "at most 5 minutes"),
    ],
)
def test_the_hint_depends_on_the_result(is_up, fields, kind, hint):
    report = build_report(answering("a"), answering("b"), answering("c") if is_up else silent("c"))
    result = {"cluster_id": f"{report.state.cluster_id:x}", "state": "waiting", "step": "install"}
    text = json.dumps(result | {"reason": "", "hint": ""} | fields)
    machines = MachineFacts(first_boots={"c": FirstBootResult.parse(text)})
    assert hint in get_finding(replace(report, machines=machines), kind).hint
