"""Plan and carry out membership changes on simulated clusters; tests/real_etcd has real ones."""

import resource
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from random import Random

import pytest

from imagegen.base.problems import ImagegenError, Problem, ProblemsError
from imagegen.builder.build import build_cluster
from imagegen.cli.commands import member
from imagegen.cli.commands.status import status as command
from imagegen.client.errors import Cause, UnreachableError
from imagegen.client.messages import Downgrade, Header, ListedMember, Status
from imagegen.cluster.identity import RecordedMember, compute_instance_id
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.etcd.destructive_advice import Evidence
from imagegen.health.cluster_state import ClusterState
from imagegen.health.facts import good, unknown
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import MemberProbe
from imagegen.health.report import save_observation
from imagegen.operations.data.snapshot import choose_source
from imagegen.operations.member.change import (
    add_member,
    list_initial_members,
    plan_addition,
    plan_replacement,
    remove_member,
    replace_member,
)
from imagegen.operations.member.planner import (
    MembershipStep,
    PlannedMember,
    StepKind,
    plan_add,
    plan_remove,
    plan_replace,
)
from imagegen.operations.member.safety import find_version_problems
from imagegen.operations.status import status
from imagegen.pki.issue import issue_pki
from imagegen.specification.read import parse_spec
from imagegen.store.record import (
    MemberAdded,
    MemberPromoted,
    MemberRemoved,
)
from tests.conftest import NOW
from tests.harness.simulation.cluster import SimulatedCluster
from tests.operations.changed_cluster import SPEC, make_changed_cluster, make_record

IDS = {"a": 0xA, "b": 0xB, "c": 0xC, "d": 0xD, "e": 0xE}
NEW = 0xF00


def format_url(name: str, port: int = 2379) -> str:
    return f"https://192.0.2.{ord(name) - 86}:{port}"


def make_listed_member(name: str, *, number: int = 0, learner: bool = False, started: bool = True):
    return ListedMember(
        member_id=number or IDS[name],
        name=name if started else "",
        peer_urls=(format_url(name, 2380),),
        client_urls=(format_url(name),) if started else (),
        is_learner=learner,
    )


def make_state(*members: ListedMember, down: str = "", version: str = "3.5.16") -> ClusterState:
    """Return the state of a cluster in which all members but ``down`` answer; the first leads."""
    up = [m for m in members if m.client_urls and m.name not in down]
    voters = [m.member_id for m in up if not m.is_learner]
    metrics = MemberMetrics(peers={m.member_id: m in up for m in members})

    def status(member: ListedMember) -> Status:
        return Status(
            header=Header(cluster_id=1, member_id=member.member_id),
            version=version,
            leader=voters[0],
            raft_index=member.member_id,
            is_learner=member.is_learner,
        )

    def probe(member: ListedMember) -> MemberProbe:
        result = MemberProbe(name=member.name, client_url=member.client_urls[0])
        if member not in up:
            refused = UnreachableError("Connection refused", where="", cause=Cause.CLOSED)
            return replace(result, error=refused)
        reads = unknown("it is a learner") if member.is_learner else good("it serves reads")
        return replace(
            result, status=status(member), quorum_read=reads, member_list=members, metrics=metrics
        )

    return ClusterState(cluster_id=1, probes=tuple(probe(m) for m in members if m.client_urls))


def make_planned_member(
    name: str, *, known: int | None = None, joined: bool = False
) -> PlannedMember:
    return PlannedMember(
        name=name, peer_url=format_url(name, 2380), known_id=known or IDS.get(name), joined=joined
    )


def list_three_members() -> list[ListedMember]:
    return [make_listed_member(name) for name in "abc"]


def list_step_kinds(steps: tuple[MembershipStep, ...]) -> list[StepKind]:
    return [step.act for step in steps]


def get_refusal(plan, *arguments) -> Problem:
    """Return the last problem for which a change is refused."""
    with pytest.raises(ProblemsError) as refused:
        plan(*arguments)
    return refused.value.problems[-1]


# --- replace --------------------------------------------------------------------------


def test_lost_member_is_removed_before_the_new_one_is_added() -> None:
    """A listed member counts towards the quorum even if it is lost."""
    steps = plan_replace(make_state(*list_three_members(), down="c"), make_planned_member("c"))
    assert list_step_kinds(steps) == [
        StepKind.REMOVE,
        StepKind.ADD,
        StepKind.WAIT,
        StepKind.PROMOTE,
    ]
    assert steps[0].member_id == IDS["c"]
    assert "Connection refused" in steps[0].why


LEARNER = make_listed_member("c", number=NEW, learner=True)
WAITS = make_listed_member("c", number=NEW, learner=True, started=False)


@pytest.mark.parametrize(
    ("listed", "known", "joined", "remaining"),
    [
        ([], IDS["c"], False, [StepKind.ADD, StepKind.WAIT, StepKind.PROMOTE]),
        ([WAITS], IDS["c"], False, [StepKind.RECORD, StepKind.WAIT, StepKind.PROMOTE]),
        ([WAITS], NEW, True, [StepKind.WAIT, StepKind.PROMOTE]),
        ([LEARNER], IDS["c"], False, [StepKind.RECORD, StepKind.PROMOTE]),
        ([LEARNER], NEW, True, [StepKind.PROMOTE]),
        ([replace(LEARNER, is_learner=False)], NEW, True, []),
    ],
)
def test_interrupted_replacement_continues(listed, known, joined, remaining) -> None:
    """The remaining steps follow from the cluster's member list."""
    state = make_state(make_listed_member("a"), make_listed_member("b"), *listed)
    steps = plan_replace(state, make_planned_member("c", known=known, joined=joined))
    assert list_step_kinds(steps) == remaining


def test_unstarted_learner_is_not_promoted() -> None:
    """First boot assumes that every voting member has started."""
    steps = plan_replace(
        make_state(make_listed_member("a"), make_listed_member("b"), WAITS),
        make_planned_member("c", known=NEW, joined=True),
    )
    assert list_step_kinds(steps).index(StepKind.WAIT) < list_step_kinds(steps).index(
        StepKind.PROMOTE
    )


def test_running_member_is_replaced_only_by_its_id() -> None:
    """Once that ID is gone, the same command continues instead of replacing the new member."""
    refused = get_refusal(plan_replace, make_state(*list_three_members()), make_planned_member("a"))
    assert f"--id {IDS['a']:x}" in refused.hint
    steps = plan_replace(make_state(*list_three_members()), make_planned_member("a"), IDS["a"])
    assert list_step_kinds(steps) == [
        StepKind.MOVE_LEADER,
        StepKind.REMOVE,
        StepKind.ADD,
        StepKind.WAIT,
        StepKind.PROMOTE,
    ]
    assert steps[0].member_id == IDS["c"]  # the highest raft index
    done = make_listed_member("a", number=NEW)
    state = make_state(make_listed_member("b"), make_listed_member("c"), done)
    assert plan_replace(state, make_planned_member("a", known=NEW, joined=True), IDS["a"]) == ()


@pytest.mark.parametrize(
    "member",
    [make_listed_member("c"), make_listed_member("c", number=NEW), LEARNER],
    ids=["founder", "replaced", "learner"],
)
def test_corrupt_member_is_replaced_by_its_id(member: ListedMember) -> None:
    """It makes no difference whether the member was replaced before."""
    number = member.member_id
    state = make_state(make_listed_member("a"), make_listed_member("b"), member)
    errors = (f"memberID:{number} alarm:CORRUPT ",)
    probes = [replace(probe, status=replace(probe.status, errors=errors)) for probe in state.probes]
    state = replace(state, probes=tuple(probes))
    subject = make_planned_member("c", known=number, joined=number == NEW)
    hint = get_refusal(plan_replace, state, subject).hint
    assert Evidence.CORRUPT in hint
    assert f"--id {number:x} ({Evidence.OTHERS_SERVE}" in hint
    steps = plan_replace(state, subject, number)
    assert list_step_kinds(steps)[:2] == [StepKind.REMOVE, StepKind.ADD]


def test_lost_learner_is_replaced_only_by_its_id() -> None:
    """A learner that does not answer may just be slow."""
    state = make_state(make_listed_member("a"), make_listed_member("b"), LEARNER, down="c")
    subject = make_planned_member("c", known=NEW, joined=True)
    assert list_step_kinds(plan_replace(state, subject)) == [StepKind.PROMOTE]
    steps = plan_replace(state, subject, NEW)
    assert list_step_kinds(steps)[:2] == [StepKind.REMOVE, StepKind.ADD]


def test_id_of_another_member_is_rejected() -> None:
    state = make_state(*list_three_members(), down="c")
    refused = get_refusal(plan_replace, state, make_planned_member("c"), IDS["b"])
    assert refused.where == "c"
    assert "--id" in refused.hint


def test_replaced_member_can_be_replaced_again() -> None:
    state = make_state(
        make_listed_member("a"),
        make_listed_member("b"),
        make_listed_member("c", number=NEW),
        down="c",
    )
    steps = plan_replace(state, make_planned_member("c", known=NEW, joined=True))
    assert (steps[0].act, steps[0].member_id) == (StepKind.REMOVE, NEW)


def test_member_moves_to_another_address() -> None:
    """The lost member at the old address is removed, the learner at the new one is kept."""
    moved = replace(WAITS, peer_urls=("https://192.0.2.99:2380",))
    subject = PlannedMember(
        name="c", peer_url="https://192.0.2.99:2380", known_id=IDS["c"], joined=False
    )
    steps = plan_replace(make_state(*list_three_members(), moved, down="c"), subject)
    assert list_step_kinds(steps) == [
        StepKind.REMOVE,
        StepKind.RECORD,
        StepKind.WAIT,
        StepKind.PROMOTE,
    ]


def test_replaced_member_moves_to_another_address() -> None:
    """The member at the old address is not mistaken for the new one."""
    subject = PlannedMember(name="c", peer_url=format_url("e", 2380), known_id=NEW, joined=True)
    old = make_listed_member("c", number=NEW)
    state = make_state(make_listed_member("a"), make_listed_member("b"), old)
    assert f"--id {NEW:x}" in get_refusal(plan_replace, state, subject).hint
    steps = plan_replace(state, subject, NEW)
    assert list_step_kinds(steps) == [
        StepKind.REMOVE,
        StepKind.ADD,
        StepKind.WAIT,
        StepKind.PROMOTE,
    ]


@pytest.mark.parametrize(
    ("cause", "connected", "words"),
    [
        (Cause.SILENT, False, "no answer"),  # it may only be paused
        (Cause.UNREACHABLE, None, "metrics"),
        (Cause.CLOSED, True, "connected"),
        (Cause.CLOSED, None, "metrics"),  # a firewall may reject only this machine
        (Cause.CLIENT_CERTIFICATE, None, "metrics"),
    ],
)
def test_member_unreachable_only_from_here_is_not_lost(cause, connected, words) -> None:
    """It is replaced only by its ID, or if the other members have lost their connection too."""
    state = make_state(*list_three_members())
    peers = {} if connected is None else {IDS["c"]: connected}
    a, b, c = (replace(probe, metrics=MemberMetrics(peers=peers)) for probe in state.probes)
    no_answer = UnreachableError("no answer", where="", cause=cause)
    c = replace(
        c, status=None, error=no_answer, quorum_read=unknown("no answer"), metrics=MemberMetrics()
    )
    state = replace(state, probes=(a, b, c))
    refused = get_refusal(plan_replace, state, make_planned_member("c"))
    assert words in refused.what
    evidence = f"{Evidence.OTHERS_SERVE}; {Evidence.CHOSEN}"
    assert f"--id {IDS['c']:x} ({evidence})" in refused.hint
    steps = plan_replace(state, make_planned_member("c"), IDS["c"])
    assert steps[0].act is StepKind.REMOVE


@pytest.mark.parametrize("down", ["", "d"])
def test_peer_url_of_another_member_is_rejected(down: str) -> None:
    """The member that has the peer URL is not replaced, even if it is lost or its ID is given."""
    subject = PlannedMember(
        name="c", peer_url=format_url("d", 2380), known_id=IDS["c"], joined=False
    )
    state = make_state(*list_three_members(), make_listed_member("d"), down=down)
    for lost in (None, IDS["d"]):
        with pytest.raises(ProblemsError) as refused:
            plan_replace(state, subject, lost)
        assert any(subject.peer_url in problem.what for problem in refused.value.problems)


def test_machine_of_another_cluster_must_leave_first() -> None:
    """The new member needs its address."""
    state = make_state(*list_three_members())
    a, b, c = state.probes
    foreign = Status(header=Header(cluster_id=0xF0, member_id=1))
    state = replace(state, probes=(a, b, replace(c, status=foreign)))
    with pytest.raises(ProblemsError) as refused:
        plan_replace(state, make_planned_member("c"))
    assert any("https://192.0.2.13:2379" in problem.hint for problem in refused.value.problems)


# --- what is refused ------------------------------------------------------------------


def test_removal_must_not_lose_quorum() -> None:
    """The remaining members need a majority: two of two, three of four."""
    five = [make_listed_member(name) for name in "abcde"]
    state = make_state(*list_three_members(), down="b")
    refused = get_refusal(plan_remove, state, make_planned_member("c"))
    assert "2 of 2 members" in refused.what
    assert "b: Connection refused" in refused.what
    assert plan_replace(make_state(*five, down="de"), make_planned_member("e"))
    refused = get_refusal(plan_replace, make_state(*five, down="cde"), make_planned_member("e"))
    assert "3 of 4 members" in refused.what
    last = get_refusal(plan_remove, make_state(make_listed_member("a")), make_planned_member("a"))
    assert last.where == "a"


def test_ambiguous_name_requires_an_id() -> None:
    stray = replace(make_listed_member("d"), name="c")
    state = make_state(*list_three_members(), stray)
    with pytest.raises(ImagegenError, match=r"c at .*; d at ") as refused:
        plan_remove(state, make_planned_member("c"))
    assert "ID" in refused.value.problems[0].hint
    by_id = PlannedMember(name="d", peer_url="", known_id=stray.member_id, joined=False)
    assert [step.member_id for step in plan_remove(state, by_id)] == [0xD]


@pytest.mark.parametrize(
    "stranger", [make_listed_member("d", learner=True), make_listed_member("d", started=False)]
)
@pytest.mark.parametrize("plan", [plan_replace, plan_add, plan_remove])
def test_one_change_at_a_time(plan, stranger) -> None:
    """A member that has not finished joining blocks any other change."""
    state = make_state(*list_three_members(), stranger, down="c")
    with pytest.raises(ProblemsError) as refused:
        plan(state, make_planned_member("c"))
    assert any("another change" in problem.what for problem in refused.value.problems)


def test_member_is_added_only_while_all_run() -> None:
    subject = PlannedMember(name="d", peer_url=format_url("d", 2380), known_id=None, joined=False)
    steps = plan_add(make_state(*list_three_members()), subject)
    assert list_step_kinds(steps) == [StepKind.ADD, StepKind.WAIT, StepKind.PROMOTE]
    refused = get_refusal(plan_add, make_state(*list_three_members(), down="c"), subject)
    assert refused.where == "c"
    assert "Connection refused" in refused.what


def test_started_member_that_is_not_in_the_record() -> None:
    """It is recorded if name and peer URL match. Removing it is suggested only if it is down."""
    subject = PlannedMember(name="d", peer_url=format_url("d", 2380), known_id=None, joined=False)
    for down in ("", "d"):
        state = make_state(*list_three_members(), make_listed_member("d"), down=down)
        assert list_step_kinds(plan_add(state, subject)) == [StepKind.RECORD]
    renamed = replace(make_listed_member("d"), name="x")
    refused = get_refusal(plan_add, make_state(*list_three_members(), renamed), subject)
    assert "x, at https://192.0.2.14:2380" in refused.what
    assert "remove" not in refused.hint
    refused = get_refusal(plan_add, make_state(*list_three_members(), renamed, down="x"), subject)
    assert f"imagegen member remove SPEC {IDS['d']:x} (" in refused.hint


@pytest.mark.parametrize(
    ("settings", "running", "problem"),
    [
        ("", "3.7.0", ""),
        ('etcd: {version: "3.5"}', "3.5.16", ""),
        ("distribution: debian-12", "3.5.16", "a minor version downgrade"),
        ('etcd: {version: "3.6.1"}', "3.5.16", "3.5.32"),
        ('etcd: {version: "3.6.1"}', "3.5.35", "Set etcd.version to 3.5.35"),
        ('etcd: {version: "3.6.1"}', "3.6.16", ""),
        ("distribution: debian-13", "3.4.23", ""),
    ],
)
def test_which_etcd_version_may_join(settings, running, problem) -> None:
    """The version is checked only if the spec sets one."""
    spec, _ = parse_spec(SPEC + settings, source="spec")
    state = make_state(*list_three_members(), version=running)
    problems = list(find_version_problems(spec, state, Path("pki/life")))
    assert bool(problems) == bool(problem)
    assert problem in "".join(map(str, problems))


def test_no_member_joins_during_a_downgrade() -> None:
    """Any version of etcd would exit with "incompatible with current running cluster"."""
    spec, _ = parse_spec(SPEC, source="spec")
    state = make_state(*list_three_members(), version="3.7.3")
    down = replace(state.probes[0].status, downgrade=Downgrade(enabled=True, target="3.6.0"))
    state = replace(state, probes=(replace(state.probes[0], status=down), *state.probes[1:]))
    [problem] = find_version_problems(spec, state, Path("pki/life"))
    assert "etcdctl downgrade cancel --endpoints=" in problem.hint


# --- the record and the documents -----------------------------------------------------


def make_addition(name: str, number: int, others: str = "abc") -> MemberAdded:
    members = [
        RecordedMember(
            name=n, peer_url=format_url(n, 2380), member_id=number if n == name else IDS[n]
        )
        for n in sorted({*others, name})
    ]
    return MemberAdded(at=NOW, name=name, members=tuple(members))


def test_replacement_changes_only_its_member() -> None:
    """It gets a new ID and instance-id and joins the existing cluster."""
    before, after = make_changed_cluster(), make_changed_cluster(make_addition("c", NEW))
    assert before.cluster_id == after.cluster_id
    for old, new in zip(before.members[:2], after.members[:2], strict=True):
        assert old == new
        assert before.settings(old) == after.settings(new)
        assert before.others(old) == after.others(new)
    replaced = after.members[2]
    assert replaced.member_id == NEW
    assert replaced.instance_id != before.members[2].instance_id
    settings = after.settings(replaced)
    assert settings["ETCD_INITIAL_CLUSTER_STATE"] == "existing"
    assert (
        settings["ETCD_INITIAL_CLUSTER"]
        == before.settings(before.members[2])["ETCD_INITIAL_CLUSTER"]
    )
    assert [o.member_id for o in after.others(replaced)] == [IDS["a"], IDS["b"]]


def test_replacement_without_the_first_boot_program() -> None:
    """It joins the existing cluster too."""
    cluster = make_changed_cluster(make_addition("c", NEW), spec=f"{SPEC}first_boot: plain\n")
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    user_data = render_node(cluster, cluster.members[2], pki, Templates()).user_data
    assert "ETCD_INITIAL_CLUSTER_STATE=existing\n" in user_data


def test_every_installation_has_its_own_instance_id() -> None:
    """Neither a new generation nor a replacement repeats an earlier ID."""
    ids = [compute_instance_id("s", "c", "m", g, e) for g in range(1, 4) for e in range(3)]
    assert len(set(ids)) == len(ids)
    assert compute_instance_id("s", "c", "m", 2, 0) == compute_instance_id("s", "c", "m", 2)
    lives = [
        make_changed_cluster(*[make_addition("c", NEW + n) for n in range(count)])
        for count in range(4)
    ]
    assert len({cluster.members[2].instance_id for cluster in lives}) == 4


def test_readded_name_gets_a_new_instance_id() -> None:
    removal = MemberRemoved(at=NOW, name="c")
    back = make_changed_cluster(removal, make_addition("c", NEW, "ab"))
    assert back.members[2].instance_id != make_changed_cluster().members[2].instance_id
    assert (
        back.members[2].instance_id
        == make_changed_cluster(make_addition("c", NEW)).members[2].instance_id
    )


def test_record_lists_the_current_members() -> None:
    fourth = SPEC + "  - {name: d, address: 192.0.2.14}\n"
    grown = make_changed_cluster(make_addition("d", NEW), spec=fourth)
    assert grown.cluster_id == make_changed_cluster().cluster_id
    assert [o.name for o in grown.others(grown.members[0])] == ["b", "c"]
    assert [o.name for o in grown.others(grown.members[3])] == ["a", "b", "c"]
    without_c = "\n".join(line for line in SPEC.splitlines() if "name: c" not in line)
    shrunk = make_changed_cluster(MemberRemoved(at=NOW, name="c"), spec=without_c)
    assert shrunk.settings(shrunk.members[0]) == make_changed_cluster().settings(
        make_changed_cluster().members[0], None
    )
    assert make_changed_cluster(spec=fourth).members == make_changed_cluster().members
    with pytest.raises(ImagegenError, match="Add c back to the spec"):
        make_changed_cluster(spec=without_c)
    voted = make_record(make_addition("d", NEW), MemberPromoted(at=NOW, name="d"))
    assert voted.joined_members["d"].promoted


def test_unstarted_voter_has_its_name_from_the_record() -> None:
    """etcd reports no name for it, but the initial cluster needs one."""
    listed = [
        make_listed_member("a"),
        make_listed_member("b", started=False),
        make_listed_member("c", number=NEW, started=False),
    ]
    members = list_initial_members("c", NEW, listed, make_record())
    assert [(m.name, m.member_id) for m in members] == [("a", 0xA), ("b", 0xB), ("c", NEW)]


# --- the commands, on a cluster in memory ---------------------------------------------


@pytest.fixture
def place(tmp_path: Path) -> SimulatedCluster:
    return SimulatedCluster(tmp_path, SPEC)


FOUR = SPEC + "  - {name: d, address: 192.0.2.14}\n"


def test_status_from_before_a_replacement_is_not_recorded(place: SimulatedCluster) -> None:
    """It lists the removed member, so the next build would write that member's seed."""
    place.etcd.stop("c")
    place.etcd.pass_time(30)
    spec = place.write_spec(SPEC)
    before = status(spec.spec, place.options.pki, clock=lambda: NOW, who=place.who)
    replace_member(spec, place.options, "c", who=place.who)
    record = place.record
    save_observation(before, place.options.pki)
    assert place.record == record


FIVE = FOUR + "  - {name: e, address: 192.0.2.15}\n"


def join_and_boot(place: SimulatedCluster, join, spec: str, name: str) -> None:
    """Add or replace a member, boot its machine and promote the member."""
    loaded = place.write_spec(spec)
    joined = join(loaded, place.options, name, who=place.who)
    assert joined.built
    assert not joined.promoted
    place.etcd.boot(next(m for m in joined.built.cluster.members if m.name == name))
    place.etcd.pass_time(30)
    assert join(loaded, place.options, name, who=place.who).promoted


def test_several_planned_members_are_added_one_by_one(place: SimulatedCluster) -> None:
    """Meanwhile, builds and replacements work, and the cluster is healthy."""
    spec = place.write_spec(FIVE)
    built = build_cluster(spec, replace(place.options, force=True))
    assert [member.name for member in built.cluster.members] == ["a", "b", "c"]
    assert any(problem.where == "d, e" for problem in built.problems)
    with pytest.raises(ImagegenError, match="imagegen member add SPEC d"):
        build_cluster(spec, replace(place.options, members=("d",)))
    report = status(spec.spec, place.options.pki, clock=lambda: NOW, who=place.who)
    assert report.healthy
    assert {note.where for note in report.notes if note.kind == "not-listed"} == {"d", "e"}
    place.etcd.stop("c")
    place.etcd.pass_time(30)
    join_and_boot(place, replace_member, FIVE, "c")
    for name in "ed":
        join_and_boot(place, add_member, FIVE, name)
    assert place.etcd.listed.keys() == set("abcde")


def test_the_second_voter_of_a_cluster_joins_without_a_quorum(tmp_path: Path) -> None:
    """`etcdctl member add` gave a cluster of one a vote that it needs for its quorum."""
    one = SPEC.split("  - {name: b")[0]
    place = SimulatedCluster(tmp_path, one)
    servers, two = place.etcd.servers, one + "  - {name: b, address: 192.0.2.12}\n"
    place.etcd.add(servers[0], ("https://192.0.2.12:2380",))
    place.etcd.state = replace(
        place.etcd.state,
        members=tuple(replace(m, is_learner=False) for m in place.etcd.state.members),
    )
    servers[0].state = place.etcd.state
    place.etcd.settle()
    assert not place.etcd.has_quorum
    with pytest.raises(ImagegenError, match="no quorum"):
        replace_member(place.write_spec(two), place.options, "a", who=place.who)
    join_and_boot(place, add_member, two, "b")
    assert place.etcd.has_quorum


def test_cluster_is_reached_at_its_recorded_addresses(place: SimulatedCluster) -> None:
    """The spec already has new addresses for all members, or new names."""
    moved = place.write_spec(SPEC.replace("192.0.2.1", "192.0.2.2"))
    report = status(moved.spec, place.options.pki, clock=lambda: NOW, who=place.who)
    assert report.state.serving
    hints = {
        finding.where: finding.hint for finding in report.findings if finding.kind == "not-listed"
    }
    assert hints.keys() == set("abc")
    assert all("New addresses" in hint for hint in hints.values())
    assert choose_source(moved.spec, place.options.pki, name="b", who=place.who).url.endswith(
        ".12:2379"
    )


def test_a_renamed_member_is_not_removed(place: SimulatedCluster) -> None:
    """Every command suggests to restore the old name."""
    renamed = place.write_spec(SPEC.replace("name: c", "name: x"))
    report = status(renamed.spec, place.options.pki, clock=lambda: NOW, who=place.who)
    texts = [str(finding) for finding in report.findings]
    for change in (build_cluster, partial(add_member, name="x", who=place.who)):
        with pytest.raises(ImagegenError) as refused:
            change(renamed, place.options)
        texts.append(str(refused.value))
    assert len(texts) == 3
    assert all("cannot be renamed" in text for text in texts)
    assert not any("member remove" in text for text in texts)


def test_a_moved_member_needs_new_certificates(place: SimulatedCluster) -> None:
    """The refusal names the option with which the same command works."""
    place.etcd.stop("c")
    place.etcd.pass_time(30)
    loaded = place.write_spec(SPEC.replace("192.0.2.13", "192.0.2.23"))
    with pytest.raises(ImagegenError, match="imagegen member replace SPEC c --reissue"):
        replace_member(loaded, place.options, "c", who=place.who)
    options = replace(place.options, reissue=True)
    assert replace_member(loaded, options, "c", who=place.who).built


def test_several_moved_members_do_not_name_each_other(place: SimulatedCluster) -> None:
    place.etcd.stop("c")
    place.etcd.pass_time(30)
    loaded = place.write_spec(SPEC.replace("192.0.2.1", "192.0.2.2"))
    with pytest.raises(ImagegenError, match="New addresses") as refusal:
        replace_member(loaded, replace(place.options, reissue=True), "c", who=place.who)
    assert "member replace" not in str(refusal.value)


@pytest.mark.parametrize(("moved", "advice"), [("c", "Start the members"), ("bc", "To move the")])
def test_the_advice_without_a_quorum_depends_on_how_many_members_have_moved(
    place: SimulatedCluster, moved: str, advice: str
) -> None:
    spec = SPEC
    for name in moved:
        spec = spec.replace(f"192.0.2.{ord(name) - 86}", f"192.0.2.{ord(name) - 76}")
    for name in "bc":
        place.etcd.stop(name)
    place.etcd.pass_time(30)
    with pytest.raises(ImagegenError, match="quorum") as refusal:
        remove_member(place.write_spec(spec), place.options, "c", who=place.who)
    assert advice in str(refusal.value)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({}, ""),
        ({"running": False}, "the member does not answer"),
        ({"is_stuck": True}, "the member does not answer"),
        ({"missing": 2}, "its data differs (this member: revision 9, raft index"),
        ({"connected": False}, "it does not follow the same leader as the others"),
        ({"running": False, "refusal": "its data directory is empty"}, ""),
    ],
)
def test_a_disk_with_unique_data_is_not_discarded(
    place: SimulatedCluster, changes: dict, reason: str
) -> None:
    place.etcd.put(10)
    vars(place.etcd.server("c")).update(changes)
    place.etcd.pass_time(30)
    loaded, lost = place.write_spec(SPEC), place.etcd.listed["c"]
    plan = plan_replacement(loaded, place.options, "c", lost=lost, who=place.who)
    assert len(plan.warnings) == bool(reason)
    for warning in plan.warnings:
        assert reason in warning.what
        assert "imagegen snapshot rescue SPEC FILE --from c" in warning.hint


@pytest.mark.sampled(1)
@pytest.mark.parametrize("refusal", ["its data directory is empty", ""])
def test_a_learner_whose_machine_was_created_again(place: SimulatedCluster, refusal: str) -> None:
    """It is replaced if it reports its empty disk. Otherwise the error has the command for it."""
    loaded = place.write_spec(FOUR)
    built = add_member(loaded, place.options, "d", who=place.who).built
    assert built
    place.etcd.boot(built.cluster.members[-1])
    place.etcd.pass_time(30)
    place.etcd.stop("d")
    place.etcd.server("d").refusal, old_id = refusal, place.etcd.listed["d"]
    command = f"imagegen member replace SPEC d --id {old_id:x}"
    with nullcontext() if refusal else pytest.raises(ImagegenError, match=command):
        replace_member(loaded, place.options, "d", who=place.who)
    assert (old_id in place.etcd.listed.values()) is not bool(refusal)


def test_a_stuck_addition_is_undone_before_a_replacement(place: SimulatedCluster) -> None:
    loaded = place.write_spec(FOUR)
    add_member(loaded, place.options, "d", who=place.who)
    place.etcd.stop("c")
    place.etcd.pass_time(30)
    report = status(loaded.spec, place.options.pki, clock=lambda: NOW, who=place.who)
    [hint] = (finding.hint for finding in report.findings if finding.where == "c")
    assert hint.index("member remove SPEC d ") < hint.index("member replace SPEC c ")
    remove_member(loaded, place.options, "d", who=place.who)
    assert replace_member(loaded, place.options, "c", who=place.who).built


@pytest.mark.parametrize(("hours", "is_refused"), [(30, True), (0.5, False), (-30, False)])
def test_certificates_must_be_valid_by_the_clocks_of_the_members(
    place: SimulatedCluster, hours: float, is_refused: bool
) -> None:
    """This machine's clock is some hours ahead."""
    for server in place.etcd.servers:
        server.clock = NOW - timedelta(hours=hours)
    with pytest.raises(ImagegenError, match="not yet valid") if is_refused else nullcontext():
        add_member(place.write_spec(FOUR), place.options, "d", who=place.who)
    assert len(place.etcd.listed) == (3 if is_refused else 4)


def test_a_survivor_that_has_rebooted_is_saved_from_its_disk(place: SimulatedCluster) -> None:
    for name in "ab":
        place.etcd.stop(name)
    place.etcd.server("c").is_waiting = True
    for name in None, "c":
        with pytest.raises(ImagegenError, match="imagegen snapshot rescue SPEC FILE --from"):
            choose_source(place.write_spec(SPEC).spec, place.options.pki, name=name, who=place.who)


def test_snapshot_of_a_survivor_is_suggested(place: SimulatedCluster) -> None:
    for name in "ab":
        place.etcd.stop(name)
    place.etcd.pass_time(30)
    with pytest.raises(ImagegenError, match="imagegen snapshot save SPEC FILE --from c"):
        choose_source(place.write_spec(SPEC).spec, place.options.pki, who=place.who)


def replace_and_boot(place: SimulatedCluster, name: str) -> None:
    join_and_boot(place, replace_member, FIVE, name)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("etcd", "adds"), [("3.4.44", False), ("3.5.16", False), ("3.5.30", True)])
def test_two_of_five_members_are_lost(tmp_path: Path, etcd: str, adds: bool) -> None:
    """The plan says that older etcd accepts no new member while one is down; its advice works."""
    place = SimulatedCluster(tmp_path, FIVE, version=etcd)
    for name in "de":
        place.etcd.stop(name)
    place.etcd.pass_time(30)
    if not adds:
        plan = plan_replacement(place.write_spec(FIVE), place.options, "d", who=place.who)
        assert "start or replace e; " in plan.steps[1].why
        for _ in range(2):
            with pytest.raises(ImagegenError, match=r"replace SPEC e \("):
                replace_member(place.write_spec(FIVE), place.options, "d", who=place.who)
            assert place.etcd.listed.keys() == set("abce")
        replace_and_boot(place, "e")
    replace_and_boot(place, "d")
    if adds:
        replace_and_boot(place, "e")
    assert place.etcd.listed.keys() == set("abcde")


@pytest.fixture(params=[0, 1, 4])
def voting(request: pytest.FixtureRequest, tmp_path: Path) -> SimulatedCluster:
    """Return a cluster with one of five members down that loses its leader during a probe."""
    place = SimulatedCluster(tmp_path, FIVE)
    place.etcd.stop("e")
    place.etcd.pass_time(30)
    place.etcd.random = Random(request.param)  # it decides who is asked first
    leader = next(n for n, number in place.etcd.listed.items() if number == place.etcd.leader)
    calls: list[str] = []

    def lose_the_leader(call: str) -> None:
        calls.append(call)
        if call == "before read" and calls.count(call) == 2:
            place.etcd.stop(leader)

    place.etcd.on_call = lose_the_leader
    return place


def test_election_is_not_reported_as_a_fault(voting: SimulatedCluster) -> None:
    """Members without a leader are probed again after the election."""
    spec = voting.write_spec(FIVE).spec
    report = status(spec, voting.options.pki, clock=lambda: NOW, who=voting.who)
    assert {finding.kind for finding in report.findings} == {"unreachable"}


def test_election_does_not_block_a_replacement(voting: SimulatedCluster) -> None:
    assert replace_member(voting.write_spec(FIVE), voting.options, "e", who=voting.who).built


def test_running_member_is_not_removed_if_none_can_be_added(tmp_path: Path) -> None:
    """The member that is down must be replaced first, with the suggested command."""
    place = SimulatedCluster(tmp_path, FIVE, version="3.5.16")
    place.etcd.stop("e")
    place.etcd.pass_time(30)
    before = place.etcd.listed
    with pytest.raises(ImagegenError, match="imagegen member replace SPEC e "):
        replace_member(place.write_spec(FIVE), place.options, "d", lost=before["d"], who=place.who)
    assert place.etcd.listed == before
    replace_and_boot(place, "e")
    loaded = place.write_spec(FIVE)
    assert replace_member(loaded, place.options, "d", lost=before["d"], who=place.who).built


def test_lost_data_is_accepted_whoever_found_it(
    place: SimulatedCluster, monkeypatch, capsys, calendar
) -> None:
    """Other commands report the loss too, but only `status` records it."""
    calendar.skip(days=(NOW - datetime.now(UTC)) / timedelta(days=1))
    monkeypatch.setattr("imagegen.cli.commands.status.choose_caller", lambda *_: place.who)
    spec = place.write_spec(SPEC)
    place.etcd.state = replace(place.etcd.state, revision=50)
    place.etcd.settle()
    arguments = {"specs": [place.folder / "cluster.yaml"], "pki": place.options.pki}
    command(**arguments)
    place.etcd.state = replace(place.etcd.state, revision=2)
    place.etcd.settle()
    assert "--accept-loss" in str(
        status(spec.spec, place.options.pki, clock=lambda: NOW, who=place.who).findings
    )
    command(**arguments, accept=True)
    output = capsys.readouterr().out
    assert "not healthy" not in output
    assert "warning[data-lost]: life: " in output
    assert "revision 50 " in output
    command(**arguments)
    assert "data-lost" not in capsys.readouterr().out


def test_member_unreachable_only_from_here_does_not_block_others(
    tmp_path: Path, monkeypatch
) -> None:
    """Without metrics from the members, etcd decides whether another one can be added."""
    place = SimulatedCluster(tmp_path, FIVE, version="3.5.16")
    place.etcd.server("d").reachable = False
    place.etcd.stop("e")
    place.etcd.pass_time(30)
    monkeypatch.setattr("imagegen.health.probe.parse_metrics", lambda *_: MemberMetrics())
    lost = place.etcd.listed["e"]
    assert replace_member(
        place.write_spec(FIVE), place.options, "e", lost=lost, who=place.who
    ).built


def test_store_restored_from_before_a_member_joined(place: SimulatedCluster) -> None:
    """The member is recorded again, and the cluster does not change."""
    older = place.folder / "older"
    shutil.copytree(place.options.pki, older, symlinks=True)
    loaded = place.write_spec(FOUR)
    joined = add_member(loaded, place.options, "d", who=place.who)
    assert joined.built
    place.etcd.boot(joined.built.cluster.members[3])
    place.etcd.pass_time(30)
    assert add_member(loaded, place.options, "d", who=place.who).promoted
    before, recorded = place.etcd.listed, place.record.current_members

    shutil.rmtree(place.options.pki)
    older.rename(place.options.pki)
    assert list_step_kinds(plan_addition(loaded, place.options, "d", who=place.who).steps) == [
        StepKind.RECORD
    ]
    assert add_member(loaded, place.options, "d", who=place.who).promoted
    assert place.etcd.listed == before
    assert place.record.current_members == recorded
    assert place.record.joined_members["d"].promoted


def test_member_without_quorum_counts_as_down(tmp_path: Path) -> None:
    """It answers, but etcd would reject a new member after the healthy one was removed."""
    place = SimulatedCluster(tmp_path, FIVE, version="3.5.16")
    place.etcd.server("e").connected = False
    place.etcd.pass_time(30)
    before = place.etcd.listed
    with pytest.raises(ImagegenError, match=r"^error: e: "):
        replace_member(place.write_spec(FIVE), place.options, "d", lost=before["d"], who=place.who)
    assert place.etcd.listed == before


@pytest.mark.parametrize(("etcd", "adds"), [("3.5.16", False), ("3.5.33", True)])
def test_down_member_blocks_additions_only_in_older_etcd(
    tmp_path: Path, etcd: str, adds: bool
) -> None:
    """Newer etcd adds a member while enough others are running."""
    place = SimulatedCluster(tmp_path, FIVE, version=etcd)
    place.etcd.stop("e")
    place.etcd.pass_time(30)
    loaded = place.write_spec(FIVE + "  - {name: f, address: 192.0.2.16}\n")
    with nullcontext() if adds else pytest.raises(ImagegenError, match=r"^error: e: "):
        assert add_member(loaded, place.options, "f", who=place.who).built


@pytest.mark.sampled(1)
@pytest.mark.parametrize("started", [True, False])
def test_address_taken_over_by_another_member(place: SimulatedCluster, started: bool) -> None:
    """`member add` also updates an old record that still has the removed member."""
    older = place.folder / "older"
    shutil.copytree(place.options.pki, older, symlinks=True)
    remove_member(place.write_spec(SPEC), place.options, "c", who=place.who)
    place.etcd.pass_time(30)
    loaded = place.write_spec(SPEC.replace("name: c", "name: d"))
    joined = add_member(loaded, place.options, "d", who=place.who)
    assert joined.built
    if started:
        place.etcd.boot(joined.built.cluster.members[2])
        place.etcd.pass_time(30)
        assert add_member(loaded, place.options, "d", who=place.who).promoted
    before = place.etcd.state.members

    shutil.rmtree(place.options.pki)
    older.rename(place.options.pki)
    with pytest.raises(ImagegenError, match="imagegen member add SPEC d"):
        build_cluster(loaded, place.options)
    assert add_member(loaded, place.options, "d", who=place.who).promoted is started
    assert place.etcd.state.members == before
    assert place.record.current_members.keys() == {"a", "b", "d"}
    build_cluster(loaded, replace(place.options, force=True))


def test_member_added_by_hand_is_removed_by_its_id(place: SimulatedCluster) -> None:
    """The record does not change, unless it has a member with this ID."""
    servers = place.etcd.servers
    stranger = place.etcd.add(servers[0], ("https://192.0.2.99:2380",)).member_id
    place.etcd.stop("c")
    loaded, before = place.write_spec(SPEC), place.record
    with pytest.raises(
        ImagegenError, match=f"imagegen member remove SPEC {stranger:x} "
    ) as blocked:
        replace_member(loaded, place.options, "c", who=place.who)
    assert "another change" in str(blocked.value)
    remove_member(loaded, place.options, f"{stranger:x}", who=place.who)
    assert place.etcd.listed.keys() == {"a", "b", "c"}
    assert place.record == before
    remove_member(loaded, place.options, f"{place.etcd.listed['c']:x}", who=place.who)
    assert place.etcd.listed.keys() == place.record.current_members.keys() == {"a", "b"}


@contextmanager
def fill_disk() -> Iterator[None]:
    """Limit the size of files, as on a full disk."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (2**16, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def test_no_member_is_removed_if_its_seed_cannot_be_written(
    place: SimulatedCluster, tmp_path: Path
) -> None:
    """The plan reports this too, and leaves no files behind."""
    elsewhere = replace(place.options, output=tmp_path / "other", pki=tmp_path / "other-pki")
    build_cluster(place.write_spec(SPEC), elsewhere)
    place.etcd.stop("c")
    before, files = place.etcd.listed, sorted(tmp_path.rglob("*"))
    for output, space, message in (
        (elsewhere.output, nullcontext(), "store"),
        (Path("/proc/x"), nullcontext(), "/proc: "),
        (place.options.output, fill_disk(), "File too large"),
    ):
        options = replace(place.options, output=output)
        with space, pytest.raises(ImagegenError, match=message):
            plan_replacement(place.write_spec(SPEC), options, "c", who=place.who)
        with pytest.raises(ImagegenError), fill_disk():
            replace_member(place.write_spec(SPEC), options, "c", who=place.who)
        assert place.etcd.listed == before
    assert sorted(tmp_path.rglob("*")) == files
    assert plan_replacement(place.write_spec(SPEC), place.options, "c", who=place.who).steps


def test_commands_add_replace_and_remove(place: SimulatedCluster, monkeypatch, capsys) -> None:
    """Each prints its plan and the path of the seed; the next run promotes the member."""
    monkeypatch.setattr("imagegen.cli.cluster_invocation.choose_caller", lambda *_: place.who)
    place.write_spec(FOUR)
    spec = place.folder / "cluster.yaml"
    roots = {"pki": place.options.pki, "output": place.options.output, "now": NOW.isoformat()}
    before = place.etcd.listed
    member.add(spec, "d", dry_run=True, **roots)
    assert "https://192.0.2.14:2380" in capsys.readouterr().out
    assert place.etcd.listed == before
    member.add(spec, "d", **roots)
    assert f"{place.options.output / 'life'}" in capsys.readouterr().out
    with pytest.raises(ImagegenError, match=r"^error: d: .*1m"):
        member.add(spec, "d", wait="1m", **roots)

    before = place.etcd.listed
    place.etcd.stop("c")
    member.remove(spec, "d", pki=place.options.pki)
    assert "d" not in place.etcd.listed
    with pytest.raises(ImagegenError, match=r"^error: --id: 'x'"):
        member.replace(spec, "c", lost="x", **roots)
    place.write_spec(SPEC)
    member.replace(spec, "c", lost=f"{before['c']:x}", **roots)
    assert before["c"] not in place.etcd.listed.values()


def test_the_id_of_another_member_is_refused_with_its_name(place: SimulatedCluster) -> None:
    with pytest.raises(ImagegenError, match="belongs to b"):
        replace_member(place.loaded, place.options, "c", lost=place.etcd.listed["b"], who=place.who)
