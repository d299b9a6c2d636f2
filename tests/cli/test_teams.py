"""Stores in git and in CI, and members that someone has changed."""

import copy
import shlex
import shutil
import subprocess
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest.mock import patch

import pytest
from cryptography import x509

from imagegen.rollout.hosts import LockedError
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import RENEW, SSH
from tests.harness.simulation.ssh import SimulatedHost
from tests.health.builders import SPEC
from tests.helpers.command import edit, tree
from tests.helpers.git import git, let_git_see_store
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section


def test_status_fails_if_a_member_answers_without_a_certificate(simulated):
    edit(simulated["b"].server.locate("/etc/default/etcd"), "ETCD_CLIENT_CERT_AUTH=true\n", "")
    simulated["b"].restart()
    output = simulated.imagegen("status", "cluster.yaml", status=1)
    assert (
        list_kinds(output, about="error") == list_kinds(output, about=" b: ") == ["open-to-anyone"]
    )
    simulated.imagegen("apply", "cluster.yaml", "--ssh", "--yes")
    simulated.imagegen("status", "cluster.yaml")


def test_a_new_runner_compares_the_spec_with_the_store(simulated):
    shutil.rmtree(simulated.output.parent)
    diff = ("diff", "cluster.yaml", "--ignore-output", "--exit-code")
    simulated.imagegen(*diff)
    simulated.write_spec(simulated.path.read_text() + "etcd: {quota: 4GiB}\n")
    assert "ETCD_QUOTA_BACKEND_BYTES" in simulated.imagegen(*diff, status=2)


def test_a_job_that_does_not_save_the_store_signs_nothing(simulated):
    build = ("build", "cluster.yaml", "--force", "--frozen-store")
    simulated.imagegen(*build)
    edit(simulated.path, "{name: app}", "{name: app}, {name: new}")
    before = tree(simulated.folder)
    assert "frozen-store" in list_kinds(simulated.imagegen(*build, status=1))
    simulated.imagegen(*build, "--pki", "missing", "-o", "other", status=1)
    assert tree(simulated.folder) == before


def test_conflict_markers_are_recognised(simulated):
    record = simulated.pki / "made/cluster.json"
    record.write_text(f"<<<<<<< HEAD\n{record.read_text()}=======\n>>>>>>> main\n")
    assert "git merge --abort" in simulated.imagegen("status", "cluster.yaml", status=1)


@pytest.mark.slow
def test_a_passphrase_does_not_protect_earlier_commits(simulated):
    (simulated.folder / "new").write_text("a passphrase")
    let_git_see_store(simulated.folder)
    git(simulated.folder, "init")
    output = simulated.imagegen(
        "store", "passphrase", "cluster.yaml", "--new-passphrase-file", "new"
    )
    assert "certs rotate-ca" in output


def test_a_rescue_accepts_yes_like_other_commands(simulated):
    simulated.imagegen("snapshot", "rescue", "cluster.yaml", "x.db", "--from", "a", "--yes")
    assert simulated.get_script("a", "rescue").exists()


def test_the_crl_of_an_older_version_is_published_with_a_name(simulated):
    add_extension = x509.CertificateRevocationListBuilder.add_extension

    def omit_name(builder, value, critical):
        is_name = isinstance(value, x509.IssuerAlternativeName)
        return builder if is_name else add_extension(builder, value, critical)

    with patch.object(x509.CertificateRevocationListBuilder, "add_extension", omit_name):
        simulated.imagegen("certs", "revoke", "cluster.yaml", "--serial", "7")
    simulated.imagegen("certs", "renew", "cluster.yaml", "--publish", "www")
    published = next((simulated.folder / "www").rglob("client-crl.der")).read_bytes()
    assert b"urn:imagegen:made:client-crl" in published
    assert x509.load_der_x509_crl(published).get_revoked_certificate_by_serial_number(7)


@pytest.mark.slow
def test_looking_adds_only_the_proof_to_git(simulated, tmp_path):
    operator = simulated.share_with(tmp_path / "operator")
    operator.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    operator.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", "--yes")
    for name in operator.names:
        shutil.copy(operator.folder / "saved.db", operator.get_script(name, "restore").parent)
    operator.run_scripts("restore")
    let_git_see_store(operator.folder)
    git(operator.folder, "init")
    git(operator.folder, "add", "--all")
    git(operator.folder, "commit", "--message=Restore")
    for command in ("status", "status --ssh", "diff --ssh", "apply --ssh --dry-run", "certs list"):
        operator.etcd.put(5)
        assert "unfinished" not in operator.imagegen(*command.split(), "cluster.yaml")
    assert git(operator.folder, "status", "--porcelain") == " M pki/made/has-run.json\n"


def test_the_next_change_shares_what_status_has_seen(simulated):
    simulated.imagegen("status", "cluster.yaml")
    simulated.write_spec(simulated.path.read_text() + "etcd: {quota: 4GiB}\n")
    simulated.imagegen("apply", "cluster.yaml")
    shutil.rmtree(simulated.pki / "made/observed")
    assert simulated.record.had_quorum


def test_an_old_observation_does_not_contradict_a_pulled_record(simulated, tmp_path):
    other = simulated.share_with(tmp_path / "other")
    simulated.imagegen("status", "cluster.yaml")
    other.power_off("c")
    other.etcd.pass_time(30)
    other.replace_machine("c")
    shutil.copytree(simulated.pki / "made/observed", other.pki / "made/observed")
    assert other.record.current_members["c"].member_id == other.etcd.listed["c"]


@pytest.mark.slow
def test_a_run_that_was_finished_by_hand_is_over(simulated):
    simulated.write_spec(simulated.path.read_text() + "etcd: {quota: 4GiB}\n")
    simulated["b"].server.fails_with = frozenset({"ETCD_QUOTA_BACKEND_BYTES"})
    simulated.imagegen("apply", "cluster.yaml", "--ssh", "--yes", status=1)
    assert "unfinished-run" in list_kinds(simulated.imagegen("status", "cluster.yaml", "--ssh"))
    simulated["b"].server.fails_with = frozenset()
    simulated.run_scripts("apply")
    for options in (["--ssh"], []):
        assert "unfinished" not in simulated.imagegen("status", "cluster.yaml", *options)


@pytest.mark.slow
def test_a_member_is_lost_during_an_upgrade(tmp_path):
    old, new = (SPEC + install_section(release) for release in ("3.5.36", "3.6.17"))
    yesterday = datetime.now(UTC) - timedelta(days=1)
    cluster = SimulatedCluster(tmp_path, old, now=yesterday, version="3.5.36").install_seeds()
    cluster.write_spec(new)
    cluster["c"].server.fails_with = frozenset({"3.6.17"})
    cluster.imagegen("upgrade", "cluster.yaml", "--ssh", "--yes", status=1)
    cluster.power_off("c")
    cluster.etcd.pass_time(30)
    advice = cluster.imagegen("status", "cluster.yaml", status=1)
    assert "pin etcd 3.5.36" in advice.splitlines()[1]
    assert "Continue it first" not in advice
    assert "Pin etcd 3.5.36" in cluster.imagegen("member", "replace", "cluster.yaml", "c", status=1)
    cluster.write_spec(old)
    cluster.replace_machine("c")
    cluster.write_spec(new)
    cluster.imagegen("upgrade", "cluster.yaml", "--ssh", "--yes")


def test_reclaim_over_ssh_does_not_pause_a_locked_member(simulated, monkeypatch):
    def refuse(*_):
        raise LockedError("a", "another operator")

    monkeypatch.setattr(SimulatedHost, "connect", refuse)
    assert "locked" in list_kinds(simulated.imagegen("reclaim", "cluster.yaml", "--ssh", status=1))


def follow_recipe(operator, page: str, heading: str) -> list[int]:
    """Type the commands below a heading of the manual, and return imagegen's exit statuses."""
    section = read_section(page, heading)
    statuses = []
    for program, *arguments in map(shlex.split, list_shell_lines(section)):
        if program == "git":
            git(operator.folder, *arguments)
        elif program == "imagegen":
            statuses.append(operator.try_imagegen(*arguments, typed="y\n").returncode)
    return statuses


@pytest.mark.slow
def test_the_recipes_for_a_team_and_for_a_nightly_check(simulated, tmp_path):
    first, remote = simulated.share_with(tmp_path / "first"), tmp_path / "remote"
    (tmp_path / "word").write_text("a passphrase")
    first.imagegen("store", "passphrase", "cluster.yaml", "--new-passphrase-file", "../word")
    let_git_see_store(first.folder)
    for command in ("init", "add --all", "commit --message=Begin", f"clone --bare . {remote}"):
        git(first.folder, *command.split())
    ann, bob, night = (copy.copy(simulated) for _ in range(3))
    for name, operator in (("ann", ann), ("bob", bob), ("night", night)):
        git(tmp_path, "clone", str(remote), name)
        operator.folder = tmp_path / name
        subprocess.run(("chmod", "-R", "go=", operator.pki), check=True)
    check = partial(follow_recipe, night, "automation", "A nightly check")

    ann.write_spec(ann.path.read_text() + "etcd: {quota: 4GiB}\n")
    bob.imagegen("status", "cluster.yaml")
    assert follow_recipe(ann, "store", "A team with git") == [0]
    assert "old-store" in list_kinds(
        bob.imagegen("apply", "cluster.yaml", "--ssh", "--yes", status=1)
    )
    git(bob.folder, "pull", "--ff-only")
    edit(bob.path, "4GiB", "5GiB")
    assert follow_recipe(bob, "store", "A team with git") == [0]
    assert check() == [0, 0, 0]
    edit(simulated["b"].server.locate("/etc/default/etcd"), str(5 << 30), str(1 << 30))
    assert check() == [0, 2, 0]


@pytest.mark.slow
def test_a_run_that_was_killed_in_its_last_turn_is_over(authenticated, monkeypatch):
    run_script, turns = SimulatedHost.run_script, []

    def lose_last_result(host, folder, *arguments):
        status = run_script(host, folder, *arguments)
        if "certs" in str(folder.path) or "renew" in str(folder.path):
            turns.append(folder.path)
        if len(turns) == 3:
            raise KeyboardInterrupt
        return status

    with monkeypatch.context() as patches:
        patches.setattr(SimulatedHost, "run_script", lose_last_result)
        authenticated.imagegen(*RENEW, "--new-keys", *SSH, status=130)
    assert "unfinished-run" in list_kinds(authenticated.imagegen("status", "cluster.yaml"))
    for options in (["--ssh"], []):
        assert "unfinished" not in authenticated.imagegen("status", "cluster.yaml", *options)
