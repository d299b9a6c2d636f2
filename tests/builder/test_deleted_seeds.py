"""`build --refresh` is a forced build after which the deleted seeds are still deleted."""

import re
import shlex
import shutil

import pytest

from imagegen import Options
from imagegen.builder.key_files import find_key_files
from tests.conftest import NOW
from tests.fixtures.make import NOW as FIXTURE_TIME
from tests.fixtures.older import put_in_place
from tests.harness.simulation.operator import (
    APPLY,
    BUILD,
    CATCH_UP,
    DIFF,
    RENEW,
    SSH,
    STATUS,
    add_backups,
    read_pki,
    run_printed,
)
from tests.helpers.command import Run, append, edit, spec_of, tree
from tests.targets.packaging import USABLE_TARGETS

REFRESH = ("build", "cluster.yaml", "--refresh")
ROTATE = ("certs", "rotate-ca", "cluster.yaml", *SSH)
NO_CHANGE = ("diff", "cluster.yaml", "--exit-code", "--ignore-output")
TERRAFORM = ("--target", "terraform", "--secrets", "external")
EMBED = ("--secrets", "embed", "--allow-secrets-over-network")


def delete_as_printed(cluster, output: str) -> None:
    commands = re.findall(r"(?m)^ +rm (.*)", output)
    assert commands, output
    for path in shlex.split(" ".join(commands)):
        (cluster.folder / path).unlink()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("deleted", ["nothing", "members", "members/b", "members/*/[su]*", "*"])
def test_it_equals_a_forced_build_without_the_deleted_files(simulated, tmp_path, deleted):
    simulated.imagegen(*RENEW, *SSH)
    seeds = {name for name in tree(simulated.output) if name.startswith("members/")}
    for path in list(simulated.output.glob(deleted)):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    gone, forced = seeds - tree(simulated.output).keys(), simulated.copy_to(tmp_path / "forced")
    forced.imagegen(*BUILD)
    simulated.imagegen(*REFRESH)
    assert tree(simulated.pki) == tree(forced.pki)
    assert tree(simulated.output) == {k: v for k, v in tree(forced.output).items() if k not in gone}
    simulated.imagegen("check", "out", "--strict")
    simulated.imagegen(*NO_CHANGE)
    simulated.imagegen("build", "cluster.yaml")
    assert tree(simulated.output) == tree(forced.output)


@pytest.mark.slow
@pytest.mark.parametrize("target", list(USABLE_TARGETS))
def test_it_equals_a_forced_build_and_the_printed_deletion(simulated, tmp_path, target):
    append(simulated.path, f"targets: [{target}]\n")
    simulated.imagegen(*RENEW, *SSH)
    delete_as_printed(simulated, simulated.imagegen(*BUILD))
    simulated.imagegen(*RENEW, "--new-keys", *SSH)
    forced = simulated.copy_to(tmp_path / "forced")
    delete_as_printed(forced, forced.imagegen(*BUILD))
    simulated.imagegen(*REFRESH)
    assert tree(simulated.pki) == tree(forced.pki)
    assert tree(simulated.output) == tree(forced.output)


def test_served_seeds_get_the_new_keys(simulated):
    simulated.imagegen(*BUILD, "--target", "nocloud-dir", "--seed-url", "https://seeds/", *EMBED)
    shutil.rmtree(simulated.output / "members")
    simulated.imagegen(*RENEW, "--new-keys", *SSH)
    simulated.imagegen(*REFRESH)
    key_line = read_pki(simulated).members["a"].server.key_pem.splitlines()[1]
    [user_data] = simulated.output.glob("*/a/user-data")
    assert key_line in user_data.read_text()


def test_a_kept_seed_gets_its_new_files(simulated):
    simulated.imagegen(*BUILD, "--secrets", "external")
    shutil.rmtree(simulated.output / "members/b")
    add_backups(simulated)
    simulated.imagegen(*REFRESH)
    assert (simulated.output / "members/a/keys/backup-password").exists()
    assert not (simulated.output / "members/b").exists()


def test_the_printed_deletion_includes_the_secrets_for_backups(simulated):
    add_backups(simulated)
    simulated.imagegen(*APPLY, *SSH)
    shutil.rmtree(simulated.output)
    delete_as_printed(simulated, simulated.imagegen(*BUILD, "--secrets", "external"))
    assert not list(simulated.output.glob("members/*/keys/*"))
    simulated.imagegen("check", "out", "--strict")


def test_keys_that_get_into_a_kept_seed_are_named(tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    assert Run("build", "c.yaml", "--secrets", "split", cwd=tmp_path).status == 0
    shutil.rmtree(tmp_path / "out/c/members/c-1")
    run = Run("build", "c.yaml", "--refresh", "--secrets", "embed", cwd=tmp_path)
    assert re.search(r"(?m)^ +rm .*/user-data", run.out), run.out + run.err


@pytest.mark.slow
def test_a_lost_workstation_does_not_need_seeds(simulated, tmp_path):
    add_backups(simulated)
    simulated.imagegen(*APPLY, *SSH)
    clone = simulated.share_with(tmp_path / "clone")
    simulated.imagegen(*RENEW, *SSH)
    clone.imagegen(*CATCH_UP)
    edit(clone.path, "{name: app}", "{name: app}, {name: web}")
    steps = [(*ROTATE, option) for option in ("--peer", "--client", "--next")]
    steps += [(*APPLY, *SSH), (*ROTATE, "--next"), (*ROTATE, "--next")]
    for step in (REFRESH, (*RENEW, "--new-keys", *SSH), *steps):
        assert "--force" not in clone.imagegen(*step) + clone.imagegen(*REFRESH)
        key_files = find_key_files(clone.output, tree(clone.output))
        assert {name.partition("/")[0] for name in key_files} == {"client", "monitoring"}
        pki, folder = read_pki(clone), clone.output / "client"
        assert (folder / "ca.pem").read_text() == pki.ca.chain_pem
        assert (folder / "web.pem").read_text() == pki.clients["web"].certificate_pem
    for check in (DIFF, NO_CHANGE, STATUS, ("check", "out", "--strict")):
        assert "distributed" not in clone.imagegen(*check)


def test_the_terraform_module_is_complete_or_absent(simulated, tmp_path):
    simulated.imagegen(*BUILD, *TERRAFORM)
    module = tree(simulated.output / "terraform")
    (simulated.output / "terraform/b.tf.json").unlink()
    simulated.imagegen(*REFRESH)
    assert tree(simulated.output / "terraform") == module
    clone = simulated.share_with(tmp_path / "clone")
    clone.imagegen(*REFRESH)
    assert not (clone.output / "terraform").exists()
    edit(clone.path, "name: b,", "name: b, generation: 2,")
    assert "terraform-replaces" in clone.imagegen(*REFRESH, status=1)


def test_it_neither_creates_nor_replaces_a_cluster(simulated):
    simulated.imagegen(*REFRESH, "--new-cluster", "--offline", status=2)
    simulated.imagegen(*REFRESH, "--pki", "other", "--output", "new", status=1)
    assert not (simulated.folder / "other").exists()
    with pytest.raises(ValueError, match="new_cluster"):
        Options(now=NOW, refresh=True, new_cluster=True)


def test_a_refused_build_names_it_once_seeds_are_deleted(simulated):
    simulated.imagegen(*RENEW, *SSH)
    assert "--refresh" not in simulated.imagegen("build", "cluster.yaml", status=1)
    shutil.rmtree(simulated.output / "members")
    assert "--refresh" in simulated.imagegen("build", "cluster.yaml", status=1)
    assert "--refresh" not in simulated.imagegen("build", "cluster.yaml", "--member", "a", status=1)


def test_a_refused_refresh_is_not_told_to_refresh(simulated):
    shutil.rmtree(simulated.output / "members")
    edit(simulated.path, "{name: a, ", "{name: a, dns_names: [a.example.org], ")
    output = simulated.imagegen(*REFRESH, status=1)
    assert "--reissue" in output
    assert "instead of --force" not in output


def test_a_build_for_a_target_suggests_a_refresh_that_works(simulated):
    edit(simulated.path, "{name: app}", "{name: app}, {name: web}")
    frozen = ("build", "cluster.yaml", "--target", "ec2", "--frozen-store")
    run_printed(simulated, simulated.imagegen(*frozen, status=1), "build")
    simulated.imagegen(*frozen)


def test_a_step_that_needs_a_deleted_seed_names_the_build_that_writes_it(simulated):
    shutil.rmtree(simulated.output / "members")
    edit(simulated.path, "name: b,", "name: b, generation: 2,")
    assert re.search(r"(?m)imagegen build cluster\.yaml$", simulated.imagegen(*REFRESH))


def test_an_output_of_an_earlier_version_is_updated(tmp_path):
    refreshed, forced = (put_in_place("0.8.0", "separate", tmp_path / name) for name in "rf")
    kept = tree(refreshed.output)
    for older, option in ((refreshed, "--refresh"), (forced, "--force")):
        run = Run("build", "cluster.yaml", option, "--now", str(FIXTURE_TIME), cwd=older.folder)
        assert run.status == 0, run.err
    deleted = {name for name in tree(forced.output) if name.startswith("members/")} - kept.keys()
    assert deleted
    for name in deleted:
        (forced.output / name).unlink()
    assert tree(refreshed.output) == tree(forced.output)
    assert tree(refreshed.store) == tree(forced.store)
