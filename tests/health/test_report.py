"""imagegen.health.report: the JSON of `imagegen status`."""

from dataclasses import replace
from datetime import timedelta

from imagegen.client.errors import Cause
from imagegen.etcd.ids import format_id
from imagegen.health.facts import bad
from imagegen.health.probe import PeerProbe
from tests.health.builders import (
    FOREIGN_ID,
    answering,
    build_report,
    build_status,
    get_ids,
    not_joined,
    silent,
)


def test_scripts_written_for_0_1_0_find_their_fields() -> None:
    report = build_report(
        answering("a"), silent("b"), silent("c", Cause.CLIENT_CERTIFICATE)
    ).to_json()
    assert report["quorum"].items() >= {"answering": 1, "serves": True}.items()
    a, b, c = report["members"]
    assert a["peer_url"] == "https://192.0.2.11:2380"
    assert a["member_id"] == format_id(get_ids()["a"])
    assert (a["version"], a["serves_reads"], a["errors"]) == ("3.5.33", True, [])
    assert [(m["reachable"], m["tls"]) for m in (a, b, c)] == [
        (True, "ok"), (False, "-"), (True, "ours refused"),
    ]  # fmt: skip
    assert b["member_id"] is None
    assert "version" not in b


def describe_member(probe):
    return build_report(answering("a"), answering("b"), probe).to_json()["members"][2]


def test_each_state_of_a_member_has_its_name():
    probes = {
        "follower": answering("c"),
        "learner": answering("c", status=build_status("c", is_learner=True)),
        "no quorum": answering("c", quorum_read=bad("no leader")),
        "other cluster": answering("c", status=build_status("c", cluster_id=FOREIGN_ID)),
        "not serving": not_joined("c"),
        "TLS fails": silent("c", Cause.CLIENT_CERTIFICATE),
        "unreachable": silent("c", Cause.UNREACHABLE),
        "first boot": replace(silent("c"), peer=PeerProbe(waiting=True)),
    }
    assert [describe_member(probe)["state"] for probe in probes.values()] == list(probes)


def test_json_has_a_members_answers_and_null_for_those_that_are_missing():
    status = build_status("c", raft_index=990, storage_version="3.6.0")
    up = describe_member(answering("c", status=status, clock_skew=timedelta(seconds=2.4)))
    down = describe_member(silent("c", Cause.NO_TLS))
    expected = {
        "in_spec": (True, True),
        "adopted": (False, False),
        "tls": ("ok", "no TLS"),
        "peer_answers": (True, False),
        "clock_skew": (2, None),
        "server_certificate_days": (1095, None),
        "leader": (f"{get_ids()['a']:x}", None),
        "storage_version": ("3.6.0", None),
        "behind": (10, None),
        "serves_reads": (True, None),
    }
    assert {key: (up[key], down.get(key)) for key in expected} == expected
