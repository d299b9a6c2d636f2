"""A cluster that has run is replaced only with consent, whatever else the directory holds."""

import json
import shutil
from dataclasses import replace
from datetime import timedelta
from functools import partial
from itertools import product

import pytest

import imagegen
from imagegen import __version__
from imagegen.pki.pem import is_encrypted
from imagegen.rollout.journal import Journal
from imagegen.store.runs import Task
from imagegen.store.store import Store
from tests.fixtures.older import VERSIONS_WITH_STAMPS, put_in_place
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.operator import APPLY, SSH, STATUS, read_pki
from tests.helpers.command import Run, append, edit, spec_of, tree
from tests.helpers.git import commit_and_clone, git
from tests.helpers.kinds import list_kinds
from tests.helpers.own_certificates import CA, BroughtCa

START_OVER = ("build", "cluster.yaml", "--new-cluster")
#: The command that each history ends with.
HISTORIES = {
    "never run": ("check", "cluster.yaml"),
    "seen by status": STATUS,
    "changed over SSH": (*APPLY, *SSH),
    "restored": (*START_OVER, "--from-snapshot", "saved.db", "--offline", "--force"),
}


def run_command(operator, options) -> list[str]:
    force = ["--force"] if options.force else []
    done = operator.try_imagegen(*START_OVER, "--now", f"{options.now:%FT%TZ}", *force)
    return list_kinds(done.stderr, about="error")


def run_fleet(operator, options) -> list[str]:
    [result] = imagegen.build_fleet([operator.loaded], options)
    return [problem.kind for problem in result.error.problems] if hasattr(result, "error") else []


def run_function(function, operator, options) -> list[str]:
    try:
        function(operator.path if function is imagegen.build_seeds else operator.loaded, options)
    except imagegen.ImagegenError as error:
        return [problem.kind for problem in error.problems]
    return []


FUNCTIONS = (imagegen.build_cluster, imagegen.build_seeds, imagegen.prepare)
#: Each starts over, and returns the kinds of its errors.
CALLERS = (run_command, run_fleet, *(partial(run_function, function) for function in FUNCTIONS))


@pytest.mark.sampled(4)
@pytest.mark.parametrize("place", ["with out", "without out", "clone"])
@pytest.mark.parametrize("history", HISTORIES)
def test_only_a_draft_is_replaced_without_consent(simulated, tmp_path, history, place):
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    simulated.imagegen(*HISTORIES[history])
    original = simulated.share_with(tmp_path / "original")
    if place == "clone":
        original.folder = commit_and_clone(original.folder, tmp_path / "clone")
    for case in product((True, False), (1, 40), CALLERS):
        answers, day, start_over = case
        operator = original.share_with(tmp_path / "operator")
        if place == "with out":
            shutil.copytree(simulated.output, operator.output)
        operator.has_route = answers
        now = simulated.now + timedelta(days=day)
        options = replace(operator.options, now=now, new_cluster=True, force=False)
        refusals = set() if history == "never run" else {"needs-force"}
        if answers and start_over is run_command:  # only the command asks the members
            refusals = {"old-cluster-running"}
        assert set(start_over(operator, options)) == refusals, case
        assert (operator.record.store_id == original.record.store_id) == bool(refusals), case
        if refusals and not answers and day == 40:
            assert start_over(operator, replace(options, force=True)) == [], case
            assert operator.record.is_draft, case


def test_a_snapshot_needs_no_further_consent(simulated):
    simulated.imagegen(*STATUS)
    shutil.rmtree(simulated.output)
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    simulated.imagegen(*START_OVER, "--from-snapshot", "saved.db", "--offline")
    assert simulated.record.restored_snapshot


def test_two_people_save_the_same_proof_once(simulated, tmp_path):
    first, second = (simulated.share_with(tmp_path / name) for name in ("first", "second"))
    second.folder = commit_and_clone(first.folder, tmp_path / "clone")
    for operator in (first, second):
        operator.etcd.put(3)
        operator.imagegen(*STATUS)
        assert git(operator.folder, "status", "--porcelain") == "?? pki/made/has-run.json\n"
        git(operator.folder, "add", "--all")
        git(operator.folder, "commit", f"--message=By {operator.folder.name}")
    git(second.folder, "pull", "--no-rebase", "--no-edit")
    second.etcd.put(3)
    second.imagegen(*STATUS)
    assert git(second.folder, "status", "--porcelain") == ""


def test_a_member_without_a_quorum_is_proof(simulated):
    simulated.power_off("b")
    simulated.power_off("c")
    simulated.etcd.pass_time(30)
    simulated.imagegen(*STATUS, status=1)
    assert simulated.record.has_run


def test_a_turn_that_delivers_nothing_is_proof(simulated):
    journal = Journal(simulated.loaded, simulated.options, Task(command="reboot"), ["a"])
    assert simulated.record.is_draft
    journal.end_turn(simulated.load_model().members[0], None)
    assert simulated.record.has_run


def test_a_new_name_does_not_avoid_the_question(simulated):
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    edit(simulated.path, "cluster: made", "cluster: prod")
    assert "made: has run" in simulated.imagegen(*START_OVER, "--offline", status=1)
    simulated.imagegen(*START_OVER, "--offline", "--force")


def test_build_seeds_warns_of_an_output_without_its_store(simulated):
    shutil.rmtree(simulated.pki)
    seeds = imagegen.build_seeds(simulated.path, replace(simulated.options, new_cluster=True))
    assert str(simulated.output) in [warning.where for warning in seeds.warnings]


def test_a_damaged_proof_still_protects(simulated):
    (simulated.pki / "made/has-run.json").write_text("<<<<<<<")
    assert "needs-force" in list_kinds(simulated.imagegen(*START_OVER, "--offline", status=1))
    simulated.imagegen(*STATUS)
    assert simulated.record.store_id in (simulated.pki / "made/has-run.json").read_text()


def test_a_build_saves_an_older_observation_as_proof_unless_the_store_is_frozen(simulated):
    simulated.imagegen(*STATUS)
    (proof := simulated.pki / "made/has-run.json").unlink()
    before = tree(simulated.pki)
    simulated.imagegen("build", "--frozen-store")
    assert tree(simulated.pki) == before
    simulated.imagegen("build")
    assert proof.exists()


def test_the_job_of_the_manual_stays_green(simulated, tmp_path, calendar):
    job = simulated.share_with(tmp_path / "team")
    job.folder = commit_and_clone(job.folder, tmp_path / "job")
    calendar.skip(days=40)
    assert "--new-cluster" not in job.imagegen("build", "--frozen-store")
    for command in (
        "check --strict cluster.yaml out",
        "diff --exit-code",
        "diff --exit-code --ignore-output",
        "diff --exit-code --ssh",
        "status",
        "certs list --within 30",
    ):
        job.imagegen(*command.split())


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", VERSIONS_WITH_STAMPS)
def test_that_job_stays_green_with_an_older_store(version, tmp_path):
    team = put_in_place(version, "separate", tmp_path / "team")
    job = commit_and_clone(team.folder, tmp_path / "job")
    later = ("--now", "2027-01-10T12:00:00Z")
    kinds = list_kinds(Run("diff", "--ignore-output", *later, cwd=job).err)
    assert "other-version" in kinds or version == __version__  # which has just been recorded
    for command in ("check --strict", "build --frozen-store", "diff --exit-code"):
        run = Run(*command.split(), *later, cwd=job)
        assert (run.status, "--new-cluster" in run.out) == (0, False), run.err


def test_a_cluster_that_only_ssh_has_reached_needs_a_new_token(simulated):
    append(simulated.path, f"token: {simulated.record.token}\n")
    simulated.imagegen(*APPLY, *SSH)
    edit(simulated.path, "192.0.2.13", "192.0.2.14")
    assert "needs a new token" in simulated.imagegen(*START_OVER, "--offline", "--force", status=1)


def test_the_last_keys_survive_without_their_store(simulated):
    simulated.has_route = False
    for name in ("made.old", "made.old-2"):
        old = tree(simulated.output)
        shutil.rmtree(simulated.pki)
        simulated.imagegen(*START_OVER, "--dry-run")
        assert tree(simulated.output) == old
        output = simulated.imagegen(*START_OVER)
        assert ("no response" in output, f"out/{name}," in output) == (True, True)
        assert tree(simulated.output.with_name(name)) == old
    simulated.imagegen("check", "out")


def list_keys(pki) -> set[str]:
    members = (item for own in pki.members.values() for item in (own.server, own.peer))
    return {item.key_pem for item in (*pki.authorities, *pki.client_credentials.values(), *members)}


def test_a_new_cluster_shares_no_key_with_the_old_one(simulated):
    old = read_pki(simulated)
    simulated.imagegen(*START_OVER, "--offline")
    assert not list_keys(old) & list_keys(read_pki(simulated))


def test_a_cluster_from_a_snapshot_keeps_the_keys(simulated):
    old = read_pki(simulated)
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    simulated.imagegen(*START_OVER, "--from-snapshot", "saved.db", "--offline", "--force")
    assert list_keys(old) == list_keys(read_pki(simulated))


def test_the_replaced_cas_are_never_pruned(simulated, monkeypatch):
    monkeypatch.setattr("imagegen.store.store.KEEPS_KEYS", 1)
    old = read_pki(simulated)
    simulated.imagegen(*START_OVER, "--offline")
    simulated.has_route = False
    for _ in range(2):
        simulated.imagegen("certs", "renew", "cluster.yaml")
    assert not list(simulated.pki.glob("made/generations/2/*-key.pem"))
    simulated.imagegen("store", "use", "1", "cluster.yaml")
    assert list_keys(read_pki(simulated)) == list_keys(old)


def test_an_imported_ca_stays_with_its_revocations(tmp_path):
    BroughtCa(tmp_path)
    imports = f"pki: {json.dumps({'imports': {'ca': CA}})}\nclients: [{{name: app}}]\n"
    (tmp_path / "cluster.yaml").write_text(spec_of("c") + imports)
    for command in ("build", "certs revoke --client app --yes"):
        assert Run(*command.split(), cwd=tmp_path).status == 0
    old = Store(tmp_path / "pki", "c").load_existing().pki
    run = Run(*START_OVER, "--offline", "--force", cwd=tmp_path)
    assert "keeps your imported CA" in run.err
    new = Store(tmp_path / "pki", "c").load_existing().pki
    assert (new.ca, new.revoked) == (old.ca, old.revoked)
    assert new.peer_ca != old.peer_ca


def test_new_cas_get_the_passphrase_of_the_old_ones(tmp_path, monkeypatch):
    monkeypatch.setattr("imagegen.pki.key_encryption.ROUNDS", 200)  # the real number takes seconds
    (tmp_path / "cluster.yaml").write_text(spec_of("c"))
    (tmp_path / "word").write_text("a long passphrase of a test")
    passphrase = ("--ca-passphrase-file", "word")
    assert Run("build", *passphrase, cwd=tmp_path).status == 0
    append(tmp_path / "cluster.yaml", "pki: {layout: lab}\n")
    assert "--ca-passphrase-file" in Run(*START_OVER, "--offline", cwd=tmp_path).err
    assert Run(*START_OVER, "--offline", *passphrase, cwd=tmp_path).status == 0
    [authority] = Store(tmp_path / "pki", "c").load_existing().pki.authorities
    assert is_encrypted(authority.key_pem)


def test_the_function_status_saves_the_proof_too(simulated):
    imagegen.status(simulated.spec, simulated.pki, clock=lambda: simulated.now, who=simulated.who)
    options = replace(simulated.options, new_cluster=True)
    assert run_function(imagegen.build_cluster, simulated, options) == ["needs-force"]
