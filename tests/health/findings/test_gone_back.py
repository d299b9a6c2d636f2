"""`status` fails for a member that has lost a change, but not for one that still waits for it."""

import re
import shutil

import pytest

from imagegen.documents import guest
from imagegen.etcd.quota import QUOTA
from imagegen.health.metrics import MemberMetrics
from imagegen.store.received import Item, Received, ReceivedByMembers
from tests.harness.simulation.operator import APPLY, BUILD, RENEW, REVOKE, SSH, STATUS
from tests.health.builders import (
    answering,
    build_cluster,
    build_report,
    build_status,
    get_ids,
    get_kinds,
)
from tests.helpers.command import append
from tests.helpers.kinds import list_kinds

GIB = 1024**3
SETTING = "etcd: {settings: {ETCD_LOG_LEVEL: warn}}\n"


def give_root_disk(simulated, seed) -> None:
    simulated["b"].install_seed(seed, simulated["b"].server.disk)
    simulated["b"].restart()


def lose(simulated, *command: str) -> None:
    """Run a command over SSH, and then give b a new root disk with the seed from before."""
    seed = shutil.copytree(simulated.output / "members/b", simulated.folder / "old-seed")
    simulated.imagegen(*command, *SSH)
    give_root_disk(simulated, seed)


def check_no_error(simulated) -> None:
    for options in ((), ("--ssh",)):
        assert "gone-back" not in simulated.imagegen(*STATUS, *options)


def change_by_hand(simulated) -> None:
    append(simulated["b"].server.locate(guest.ETCD_DEFAULTS), "ETCD_LOG_LEVEL=debug\n")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("options", [(), ("--ssh",), ("--wait", "1s")])
def test_a_lost_revocation_fails_until_the_printed_repair(options, simulated):
    lose(simulated, *REVOKE)
    output = simulated.imagegen(*STATUS, *options, status=1)
    assert {"gone-back", "revocation-list"} <= {*list_kinds(output, about=": b: ")}
    [repair] = re.findall(r"`imagegen (apply .* --member b)`", output)
    simulated.imagegen(*repair.split(), "--yes")
    check_no_error(simulated)


def test_a_revocation_whose_scripts_have_not_run_is_not_a_loss(simulated):
    simulated.imagegen(*REVOKE, *SSH)
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--serial", "7")
    output = simulated.imagegen(*STATUS, "--ssh", status=1)
    assert {*list_kinds(output, about="error")} == {"revocation-list"}


@pytest.mark.slow
def test_a_lost_setting_fails_over_ssh(simulated):
    append(simulated.path, SETTING)
    lose(simulated, *APPLY)
    assert "received: ETCD_LOG_LEVEL" in simulated.imagegen(*STATUS, "--ssh", status=1)
    simulated.imagegen(*APPLY, *SSH, "--member", "b")
    check_no_error(simulated)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("has_new_root_disk", [False, True])
@pytest.mark.parametrize("waiting", ["nothing", "renewal", "setting"])
def test_an_edit_by_hand_is_not_a_loss(waiting, has_new_root_disk, simulated):
    append(simulated.path, SETTING)
    simulated.imagegen(*APPLY, *SSH)
    if has_new_root_disk:
        simulated.imagegen(*BUILD, "--member", "b")
        give_root_disk(simulated, simulated.output / "members/b")
    change_by_hand(simulated)
    if waiting == "renewal":
        simulated.imagegen(*RENEW)
    elif waiting == "setting":
        simulated.write_spec(simulated.path.read_text().replace("etcd: {", "etcd: {quota: 4GiB, "))
        simulated.imagegen(*APPLY, *SSH, "--member", "a")
    check_no_error(simulated)


@pytest.mark.slow
def test_a_new_seed_has_all_changes(simulated):
    append(simulated.path, SETTING)
    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen(*REVOKE, *SSH)
    simulated.imagegen(*BUILD, "--member", "b")
    give_root_disk(simulated, simulated.output / "members/b")
    check_no_error(simulated)


def test_an_old_copy_of_the_store_does_not_blame_the_members(simulated, tmp_path):
    append(simulated.path, SETTING)
    simulated.imagegen(*APPLY, *SSH)
    old = simulated.share_with(tmp_path / "old")
    simulated.write_spec(simulated.path.read_text().replace("warn", "error"))
    simulated.imagegen(*APPLY, *SSH, "--member", "b")
    check_no_error(old)


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--ssh",)], ids=["by hand", "over SSH"])
def test_a_restore_of_an_earlier_snapshot_loses_nothing(options, simulated):
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    append(simulated.path, SETTING)
    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen(*REVOKE, *SSH)
    simulated.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", "--yes", *options)
    assert "gone-back" not in simulated.imagegen(*STATUS, "--ssh", status=0 if options else 1)


@pytest.mark.slow
def test_the_routine_after_a_revocation_loses_nothing(simulated):
    simulated.imagegen(*REVOKE, *SSH)
    simulated.power_off("b")
    simulated.replace_machine("b")
    check_no_error(simulated)
    for step in ("--client", "--next", "--next"):
        simulated.imagegen("certs", "rotate-ca", "cluster.yaml", step, *SSH)
        check_no_error(simulated)


CONFIRMED = Item(value=str(2 * GIB), confirmed=True)


@pytest.mark.parametrize(
    ("recorded", "quotas", "size", "has_gone_back"),
    [
        (CONFIRMED, (2, 2, 1), GIB, True),
        (Item(), (2, 2, 1), GIB, True),  # `apply` has removed the setting
        (CONFIRMED, (2, 2, 1), GIB // 2, False),  # a newer copy of the store may have lowered it
        (Item(value=str(2 * GIB), others=(str(GIB),)), (2, 2, 1), GIB, False),  # not delivered
        (Item(value=str(GIB), confirmed=True), (2, 2, 1), GIB, False),  # `apply --member` of others
        (CONFIRMED, (1, 1, 1), GIB, False),  # an old store
        (CONFIRMED, (2, 2, 4), 4 * GIB, False),  # raised by hand
    ],
)
def test_a_lost_quota_fails_without_ssh_if_it_stops_writes(recorded, quotas, size, has_gone_back):
    cluster = build_cluster()
    entry = Received(name="c", programs=Item(confirmed=True), settings={QUOTA: recorded})
    vars(cluster)["received"] = ReceivedByMembers().update({get_ids()["c"]: entry})
    probes = (
        answering(
            name, status=build_status(name, db_size=size), metrics=MemberMetrics(quota=quota * GIB)
        )
        for name, quota in zip("abc", quotas, strict=True)
    )
    kinds = get_kinds(build_report(*probes, cluster=cluster).findings)
    assert ("gone-back" in kinds) == has_gone_back
