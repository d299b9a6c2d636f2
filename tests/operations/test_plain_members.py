"""A member keeps its kind of start check, whatever the spec says. Plain ones can be restored."""

from datetime import UTC, datetime, timedelta

import pytest
import yaml

from imagegen.documents import guest
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import APPLY, BUILD, DIFF, SSH, refuse
from tests.health.builders import SPEC
from tests.helpers.command import append, edit
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section

PLAIN = "first_boot: plain\n"
RESTORE = ("snapshot", "restore", "cluster.yaml", "saved.db", *SSH)


@pytest.fixture
def plain(tmp_path) -> SimulatedCluster:
    built = datetime.now(UTC) - timedelta(days=1)
    cluster = SimulatedCluster(tmp_path / "plain", SPEC + PLAIN, now=built).install_seeds()
    cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    return cluster


def read(cluster: SimulatedCluster, path: str) -> str:
    return cluster["b"].server.locate(path).read_text()


def test_after_a_restore_the_seeds_do_not_start_an_empty_cluster(plain):
    plain.imagegen(*RESTORE)
    assert {plain[name].database for name in plain.names} == {SNAPSHOT}
    plain.imagegen(*BUILD)
    plain.imagegen(*DIFF)
    config = yaml.safe_load((plain.output / "members/b/user-data").read_text())
    assert config["bootcmd"][-1].endswith(guest.get_served_path(plain.record.token))


def build_for_limit(cluster: SimulatedCluster, limit: int) -> str:
    options = ("--target", "generic", "--secrets", "embed", "--allow-secrets-over-network")
    cluster.imagegen(*BUILD, *options, "--limit", str(limit))
    return (cluster.output / "members/b/generic/user-data").read_text()


@pytest.mark.slow
def test_a_restore_whose_seeds_would_not_fit_finishes(plain):
    build_for_limit(plain, len(build_for_limit(plain, 20_000)) + 30)
    assert "payload-too-large" in list_kinds(plain.imagegen(*RESTORE))
    assert not list(plain.folder.glob("out/*/members/*/generic/*"))


def test_a_restore_into_another_directory_is_refused(plain):
    append(plain.path, "etcd: {data_directory: /var/lib/etcd/new}\n")
    assert "ETCD_DATA_DIR" in refuse(plain, *RESTORE)


def test_a_guarded_spec_leaves_the_plain_check(plain):
    edit(plain.path, PLAIN, "")
    plain.imagegen(*APPLY)
    plain.run_scripts("apply", order="b")
    assert "may_start()" in read(plain, guest.SEED_SCRIPT)
    assert "may_start" in read(plain, guest.SEED_DROPIN)
    assert "imagegen apply" not in plain.imagegen(*DIFF, status=2)


def test_a_guarded_member_does_not_get_the_plain_check(simulated):
    simulated.imagegen(*APPLY, *SSH, "--member", "b")
    assert "may_start" not in read(simulated, guest.SEED_DROPIN)


@pytest.mark.slow
@pytest.mark.parametrize(("fixture", "in_spec"), [("plain", "guarded"), ("simulated", "plain")])
def test_an_upgrade_to_a_release_keeps_the_members_kind(request, fixture, in_spec):
    cluster = request.getfixturevalue(fixture)
    spec = cluster.path.read_text().replace(PLAIN, "")
    cluster.write_spec(f"{spec}first_boot: {in_spec}\n{install_section('3.6.18')}")
    cluster.imagegen("upgrade", *SSH)
    dropin = read(cluster, guest.ETCD_DROPIN)
    assert "ReadWritePaths" in dropin
    assert (guest.PROGRAM in dropin) is (fixture != "plain")
    assert guest.ETCD_DROPIN not in cluster.imagegen("diff", "--ssh")
