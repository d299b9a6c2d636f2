"""What the other commands do with old members. tests/real_etcd moves real clusters."""

import json
import re
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import jsonschema
import pytest

from imagegen.base.package_files import load_schema
from imagegen.base.problems import ImagegenError
from imagegen.builder.build import build_cluster
from imagegen.cli.commands import member
from imagegen.cli.rollout import open_rollout
from imagegen.client.errors import Cause, UnreachableError
from imagegen.etcd.ids import format_id
from imagegen.health.findings import adopted as findings
from imagegen.health.report import save_observation
from imagegen.health.returned_members import list_return_events
from imagegen.operations.apply import apply_settings
from imagegen.operations.certs.certificate_selection import RevocationRequest
from imagegen.operations.certs.renew import RenewalRequest, renew
from imagegen.operations.certs.revoke import revoke
from imagegen.operations.certs.rotate_ca import rotate_ca
from imagegen.operations.data.reclaim import reclaim_space
from imagegen.operations.data.rescue import write_rescue_script
from imagegen.operations.data.restore_review import RestoreRequest, review_restore
from imagegen.operations.data.snapshot import choose_source
from imagegen.operations.member.change import (
    plan_addition,
    plan_replacement,
    remove_member,
    replace_member,
)
from imagegen.operations.upgrade import upgrade
from imagegen.pki.pem import parse_certificates
from imagegen.pki.sign import create_authority
from imagegen.ssh.member_access import MemberAccess
from imagegen.store.identity import determine_identity
from imagegen.store.record import ClusterRecord, MemberRemoved
from tests.conftest import NOW
from tests.harness.simulation.etcd import Killed
from tests.health.builders import answering
from tests.helpers.schemas import forbid_more_fields
from tests.operations.adopt.adopted import NEW_MEMBER, OLD_NAMES, AdoptedCluster


@pytest.fixture
def adopted(tmp_path: Path) -> AdoptedCluster:
    return AdoptedCluster(tmp_path)


@pytest.fixture
def mixed(adopted: AdoptedCluster) -> AdoptedCluster:
    """Return the cluster after a new member has replaced etcd1."""
    adopted.replace("etcd1", "etcd1")
    return adopted


def get_hint(adopted: AdoptedCluster) -> str:
    """Return the next step that the status of a healthy cluster suggests."""
    report = adopted.check_status()
    assert report.healthy, report.findings
    [note] = (note for note in report.notes if note.kind == "old-members")
    return note.hint


def list_folders(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.glob("*"))


def test_the_record_survives_its_file(mixed):
    record = ClusterRecord.from_json(mixed.record.to_json())
    assert record.has_run
    assert tuple(record.adopted_members) == OLD_NAMES[1:]
    assert tuple(record.built_members) == ("etcd1",)


def test_status_names_the_old_members(adopted):
    report = adopted.check_status()
    [note] = (note for note in report.notes if note.kind == "old-members")
    assert all(name in note.what for name in OLD_NAMES)
    document = report.to_json()
    jsonschema.validate(document, forbid_more_fields(load_schema("health/status")))
    assert [(m["adopted"], m["in_spec"]) for m in document["members"]] == [(True, True)] * 3


def test_a_member_leaves_only_after_another_has_joined(adopted):
    adopted.edit_spec(members=[NEW_MEMBER])
    assert "member add SPEC new" in get_hint(adopted)
    assert "remove" not in get_hint(adopted)
    adopted.add("new")
    name = get_hint(adopted).rpartition("member remove SPEC ")[2].partition(" (")[0]
    remove_member(adopted.loaded, adopted.options, name, who=adopted.who)
    assert len(adopted.record.adopted_members) == 2
    assert "remove" not in get_hint(adopted)


@pytest.mark.parametrize("name", ["cp-2", "cp-2.example.com"])
def test_an_old_member_is_replaced_by_either_name(adopted, name):
    assert adopted.replace(name, "cp-2.example.com").promoted
    assert set(adopted.record.current_members) == {"etcd1", "cp-2", "Node_3"}
    assert "cp-2" not in get_hint(adopted)
    assert adopted.replace(name, "cp-2.example.com").built is None  # the same command again


def test_the_successor_may_have_another_address(adopted):
    adopted.edit_spec(members=[NEW_MEMBER | {"name": "etcd1"}])
    assert adopted.check_status().healthy
    assert adopted.replace("etcd1", "etcd1").promoted
    assert adopted.record.built_members["etcd1"].peer_url == "https://192.0.2.21:2380"


@pytest.mark.sampled(1)
@pytest.mark.parametrize("call", ["after remove", "after add_learner"])
def test_an_interrupted_replacement_continues(adopted, call):
    def kill(name: str) -> None:
        if name == call:
            raise Killed

    adopted.cluster.on_call = kill
    with pytest.raises(Killed):
        adopted.replace("node-3", "Node_3")
    adopted.cluster.on_call = lambda _: None
    report = adopted.check_status()
    save_observation(report, adopted.options.pki)
    assert any("member replace SPEC node-3" in finding.hint for finding in report.findings)
    assert adopted.replace("node-3", "Node_3").promoted
    assert adopted.check_status().healthy


def test_a_running_old_member_is_replaced_only_by_its_id(adopted):
    with pytest.raises(ImagegenError, match="does not count as lost"):
        plan_replacement(adopted.loaded, adopted.options, "cp-2", who=adopted.who)
    with pytest.raises(ImagegenError, match="address as the old member cp-2"):
        plan_addition(adopted.loaded, adopted.options, "cp-2", who=adopted.who)


def test_the_hint_for_a_lost_old_member_works(adopted):
    adopted.cluster.stop("Node_3")
    [finding] = (item for item in adopted.check_status().findings if item.kind == "unreachable")
    [name] = re.findall(r"`imagegen member replace SPEC (\S+)`", finding.hint)
    result = replace_member(
        adopted.loaded, adopted.options, name, who=adopted.who, wait=60, wrote=adopted.boot
    )
    assert "rescue" not in result.plan.warnings[0].hint
    assert adopted.check_status().healthy


def test_the_machine_of_a_removed_old_member_is_kept(adopted, monkeypatch, capsys):
    monkeypatch.setattr("imagegen.cli.cluster_invocation.choose_caller", lambda *_: adopted.who)
    member.remove(
        adopted.path, format_id(adopted.cluster.server("Node_3").member_id), pki=adopted.options.pki
    )
    output = capsys.readouterr().out
    assert "delete" not in output
    assert "control plane" in output
    assert "Also remove node-3 from" in output


def test_a_member_that_was_replaced_by_hand_stays_old(adopted):
    observation = adopted.check_status().observation()
    members = tuple(replace(m, member_id=m.member_id + 1) for m in observation.members)
    record = adopted.record.add_event(replace(observation, members=members))
    assert not record.built_members
    assert set(record.current_members.values()) == set(members)


def test_a_new_member_needs_the_minor_version_of_the_cluster(adopted):
    adopted.edit_spec(distribution="debian-12")
    with pytest.raises(ImagegenError, match=r"would install etcd 3\.4\.23"):
        adopted.replace("etcd1", "etcd1")
    assert len(adopted.cluster.state.members) == 3


def test_no_seed_can_start_a_second_cluster(adopted):
    built = adopted.run("build SPEC")
    assert built.status == 0, built.err
    assert "old (adopted) members do not have seeds" in built.err
    assert not list_folders(adopted.folder / "out/prod/members")
    assert "192.0.2.13:2379" in (adopted.folder / "out/prod/client/etcdctl.env").read_text()
    cluster = adopted.replace("etcd1", "etcd1").built.cluster
    assert [cluster.initial_state(member) for member in cluster.members] == ["existing"]
    assert cluster.cluster_id == adopted.cluster.cluster_id
    build_cluster(adopted.loaded, replace(adopted.options, force=True))
    assert list_folders(adopted.folder / "out/prod/members") == ["etcd1"]


def test_a_new_cluster_cannot_get_the_old_id(adopted):
    adopted.edit_spec(token="old-token")
    with pytest.raises(ImagegenError, match="the same ID as the old one"):
        determine_identity(adopted.loaded.spec, adopted.record, now=NOW, new_cluster=True)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("command", ["check SPEC out", "diff SPEC", "certs list SPEC"])
def test_offline_commands_accept_a_spec_without_the_old_members(adopted, command):
    adopted.edit_spec(members=[NEW_MEMBER])
    assert adopted.run("build SPEC").status == 0
    result = adopted.run(command)
    assert result.status == 0, result.out + result.err


@pytest.mark.parametrize("command", ["build SPEC --member cp-2", "render SPEC --member cp-2"])
def test_an_old_member_has_no_documents(adopted, command):
    result = adopted.run(command)
    assert (result.status, "is an old (adopted) member" in result.err) == (1, True), result.err


@pytest.mark.parametrize("has_new_member", [False, True])
def test_scripts_skip_old_members(adopted, has_new_member):
    if has_new_member:
        adopted.replace("etcd1", "etcd1")
    loaded, options = adopted.loaded, adopted.options
    for result in (
        apply_settings(loaded, options),
        upgrade(loaded, options, who=adopted.who),
        renew(loaded, options, RenewalRequest()),
        revoke(loaded, options, RevocationRequest(clients=("client",))),
    ):
        assert list_folders(result.directory) == ["etcd1"] * has_new_member
        assert any("skipped" in p.what and "Node_3" in p.where for p in result.problems)


def test_a_ca_is_not_rotated_while_old_members_remain(mixed):
    result = mixed.run("certs rotate-ca SPEC --peer --offline")
    assert (result.status, "would not trust a new CA" in result.err) == (1, True), result.err
    assert not mixed.store.load_existing().pki.rotation


@pytest.mark.slow
def test_a_rotation_keeps_a_lost_ca_until_its_last_step(adopted):
    lost = create_authority("ca", cluster="old", algorithm="ecdsa-p256", days=90, now=NOW)
    stored = adopted.store.load_existing()
    ca = replace(
        stored.pki.ca, certificate_pem=stored.pki.ca.certificate_pem + lost.certificate_pem
    )
    with adopted.store.lock():
        adopted.store.save(stored.record, stored.pki.replace_authority(ca))
    for name in OLD_NAMES:
        adopted.replace(name, name)
    steps = [
        rotate_ca(adopted.loaded, adopted.options, "client-ca", go_on=go_on, offline=True).pki.ca
        for go_on in (False, True, True)
    ]
    assert [len(parse_certificates(step.certificate_pem)) for step in steps] == [3, 3, 1]
    assert [lost.certificate_pem in step.certificate_pem for step in steps] == [True, True, False]


def test_settings_for_a_program_need_a_new_member(adopted):
    result = adopted.run("build SPEC --for patroni")
    assert (result.status, "has only old (adopted) members" in result.err) == (1, True), result.err


def test_space_is_reclaimed_on_old_members(adopted):
    reclaim_space(adopted.loaded.spec, adopted.options.pki, who=adopted.who)
    assert {name for name, _ in adopted.cluster.defragmented} == set(OLD_NAMES)


def test_the_last_line_asks_for_the_new_machine(adopted, monkeypatch, capsys):
    monkeypatch.setattr("imagegen.cli.cluster_invocation.choose_caller", lambda *_: adopted.who)
    member_id, options = format_id(adopted.cluster.server("etcd1").member_id), adopted.options
    with pytest.raises(ImagegenError, match="could not be promoted"):
        member.replace(
            adopted.path,
            "etcd1",
            member_id,
            "5s",
            output=options.output,
            pki=options.pki,
            now=NOW.isoformat(),
        )
    folder = options.output / "prod/members/etcd1"
    assert capsys.readouterr().out.endswith(f"Boot a new VM from {folder}/ now\n")


def test_a_script_checks_the_old_members_and_its_machine(mixed):
    script = (apply_settings(mixed.loaded, mixed.options).directory / "etcd1/apply.sh").read_text()
    assert all(json.dumps(name) in script for name in OLD_NAMES)
    assert f'"token": "{mixed.record.token}"' in script


def test_ssh_does_not_know_old_machines(mixed, monkeypatch):
    monkeypatch.setattr(MemberAccess, "prepare", lambda *_: None)
    with open_rollout(mixed.loaded, mixed.options, mixed.who, yes=True, as_json=False) as rollout:
        assert list(rollout.hosts) == ["etcd1"]


def test_snapshots_come_from_old_members_only_through_their_etcd(mixed):
    spec, options = mixed.loaded.spec, mixed.options
    assert choose_source(spec, options.pki, name="Node_3", who=mixed.who).name == "Node_3"
    for name in ("Node_3", "node-3"):
        with pytest.raises(ImagegenError, match="did not build this machine"):
            write_rescue_script(spec, name, output=options.output, pki=options.pki)
    assert write_rescue_script(spec, "etcd1", output=options.output, pki=options.pki).path.exists()
    with pytest.raises(ImagegenError, match=r"does not \w+ old \(adopted\) members"):
        review_restore(mixed.loaded, options, RestoreRequest(file=Path("saved.db")))


@pytest.mark.parametrize("is_old_machine", [True, False])
def test_only_a_foreign_key_makes_an_old_member_again(mixed, is_old_machine):
    """A member runs at the address of etcd1, and the store does not have its ID."""
    report = mixed.check_status()
    expected = report.expected.with_events([MemberRemoved(at=NOW, name="etcd1")])
    own = expected.stored.pki.members["etcd1"].server.certificate_pem
    foreign = create_authority("ca", cluster="x", algorithm="ecdsa-p256", days=1, now=NOW)
    chain = parse_certificates(foreign.certificate_pem if is_old_machine else own)
    probes = tuple(replace(probe, certificates=chain) for probe in report.state.probes)
    events = list_return_events(expected, replace(report.state, probes=probes), NOW)
    assert ("etcd1" in expected.with_events(events).adopted) is is_old_machine


def test_a_silent_member_at_an_old_address_is_not_recorded(mixed):
    with mixed.store.lock():
        mixed.store.record_event(MemberRemoved(at=NOW, name="etcd1"))
    mixed.cluster.stop("etcd1")
    with pytest.raises(ImagegenError, match="cannot tell whether it is the old"):
        plan_addition(mixed.loaded, mixed.options, "etcd1", who=mixed.who)


def test_the_certificates_of_old_members_are_left_to_their_own_tool(adopted):
    report = adopted.check_status()
    first, second, third = report.state.probes
    rejected = UnreachableError("has expired", where="", cause=Cause.SERVER_CERTIFICATE)
    probes = (
        first,
        replace(second, error=rejected),
        replace(third, certificates=answering("a").certificates),
    )
    later = replace(
        report, state=replace(report.state, probes=probes), at=NOW + timedelta(days=1090)
    )
    kinds = [
        item.kind for item in findings.find_problems(later) if item.hint == findings.RENEW_YOURSELF
    ]
    assert kinds == ["server-certificate", "certificate-expiry"]


def test_different_data_is_restored_onto_new_machines(adopted):
    adopted.cluster.stop("Node_3")
    adopted.cluster.server("etcd1").has_wrong_value = True
    hints = {finding.kind: finding.hint for finding in adopted.check_status().findings}
    assert "--from-snapshot" in hints["data-differs"]
    assert "member replace" not in str(hints)
