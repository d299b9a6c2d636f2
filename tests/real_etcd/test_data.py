"""Find members whose data differs, and repair the cluster, with real etcd."""

import json
import re
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.harness.namespaces.cluster import (
    NamespaceCluster,
    build,
    formed_from,
    require_namespaces,
)
from tests.harness.versions import NEWEST_3_5, spec_for
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import not_prose
from tests.helpers.releases import upstream
from tests.real_etcd.clusters import cluster_of
from tests.real_etcd.snapshots import back_up
from tests.real_etcd.specs import spec_of

pytestmark = pytest.mark.etcd


def report(cluster: NamespaceCluster, *arguments: str) -> dict[str, Any]:
    """Return the report of `imagegen status`."""
    done = cluster.try_imagegen("status", "cluster.yaml", "--json", *arguments)
    assert done.stdout, done.stderr
    answer: dict[str, Any] = json.loads(done.stdout)
    assert done.returncode == int(not answer["healthy"])
    return answer


def find(answer: dict[str, Any], kind: str) -> dict[str, str]:
    [finding] = [item for item in answer["problems"] if item["kind"] == kind]
    return finding


@pytest.fixture
def restored(etcd: str, tmp_path: Path) -> Iterator[NamespaceCluster]:
    """A cluster from three backups: c has a write that a and b have lost."""
    with cluster_of("abc", etcd, tmp_path) as cluster:
        cluster.etcdctl("put", "key", "first")
        for name in "ab":
            back_up(cluster[name], tmp_path / name)
        cluster.etcdctl("put", "lost", "yes")
        back_up(cluster["c"], tmp_path / "c")
        for machine in cluster.members:
            machine.kill()
        for machine in cluster.members:
            data = machine.folder / "var/lib/etcd"
            shutil.rmtree(data)
            shutil.move(tmp_path / machine.name, data)
        for name in "ab":
            cluster[name].start()
        urls = ",".join(cluster[name].client_url for name in "ab")
        eventually(
            lambda: cluster.try_etcdctl("put", "key", "x", ENDPOINTS=urls).returncode == 0,
            "a quorum",
        )
        for number in range(3):
            cluster.etcdctl("put", f"key-{number}", "new", ENDPOINTS=urls)
        cluster["c"].start()
        cluster.wait_until_healthy()
        yield cluster


@pytest.mark.parametrize("etcd", ["3.5"])
def test_members_from_different_backups(restored: NamespaceCluster, tmp_path: Path) -> None:
    """Raft does not notice the difference. The hint leads to a healthy cluster."""
    cluster = restored
    answer = report(cluster)
    assert answer["data"]["groups"] == [["a", "b"], ["c"]]
    finding = find(answer, "data-differs")
    assert finding["where"] == "c"

    done = cluster.try_imagegen("snapshot", "save", "cluster.yaml", "majority.db")
    assert done.returncode == 0, done.stderr
    assert re.search(r"source: [ab], ", done.stdout)
    save, replace = re.findall(r"imagegen (\w+ \w+ SPEC [^`(]*\w)", finding["hint"])
    for command in save, replace:
        words = {"SPEC": "cluster.yaml", "FILE": "c.db"}
        done = cluster.try_imagegen(*(words.get(word, word) for word in command.split()))
        assert done.returncode == 0, done.stderr
    databases = {name: (tmp_path / f"{name}.db").read_bytes() for name in ("majority", "c")}
    assert {name: b"lost" in content for name, content in databases.items()} == {
        "majority": False,
        "c": True,
    }

    cluster.new_machine("c").boot()
    done = cluster.try_imagegen("member", "replace", "cluster.yaml", "c", "--wait", "1m")
    assert done.returncode == 0, done.stderr
    answer = report(cluster)
    assert answer["healthy"], answer["problems"]
    assert answer["data"]["why"].startswith("a, b and c have the same keys")


@pytest.mark.parametrize("release", ["3.5.35", NEWEST_3_5])
def test_permissions_during_an_alarm(release: str, tmp_path: Path) -> None:
    """The warning is true: only 3.5.35 lets a user delete a key without permission.

    There, a script does not restart etcd. The command in the hint ends the alarm.
    """
    spec = yaml.safe_load(spec_of("a")) | {
        "clients": [{"name": "admin", "common_name": "root"}],
        "etcd": {"settings": {"ETCD_QUOTA_BACKEND_BYTES": "1000000"}},
    }
    built = build(spec_for(upstream("3.5"), yaml.safe_dump(spec)), tmp_path)
    require_namespaces(release)
    with formed_from(built, release, tmp_path / "lab") as cluster:
        admin = {"CERT": "admin.pem", "KEY": "admin-key.pem"}
        cluster.etcdctl("put", "secret", "x")
        for command in (
            "user add root --no-password",
            "user grant-role root root",
            "user add client --no-password",
            "auth enable",
        ):
            cluster.etcdctl(*command.split())
        put = partial(cluster.try_etcdctl, "put", "log", "x" * 100_000, **admin)
        eventually(lambda: not_prose("space exceeded") in put().stderr, "the database is full")
        finding = find(report(cluster), "alarm-nospace")
        is_unchecked = release == "3.5.35"
        assert ("does not check permissions" in finding["what"]) is is_unchecked
        assert (cluster.try_etcdctl("del", "secret").returncode == 0) is is_unchecked
        text = (tmp_path / "cluster.yaml").read_text()
        (tmp_path / "cluster.yaml").write_text(text.replace("1000000", "2000000"))
        assert cluster.try_imagegen("apply", "cluster.yaml").returncode == 0
        [machine] = cluster.members
        script = cluster.run_script(machine.name, "apply")
        assert script.returncode == int(is_unchecked), script.stdout + script.stderr
        assert ("the NOSPACE alarm is active" in script.stderr) is is_unchecked
        assert (machine.settings["ETCD_QUOTA_BACKEND_BYTES"] == "1000000") is is_unchecked
        assert "quota" not in finding["hint"].partition("disarms the alarm")[0]
        assert "`imagegen reclaim SPEC`" in finding["hint"]
        assert "denied" in list_kinds(cluster.try_imagegen("reclaim", "cluster.yaml").stderr)
        done = cluster.try_imagegen("reclaim", "cluster.yaml", "--user", "root")
        assert done.returncode == 0, done.stderr
        assert "alarm-nospace" not in {item["kind"] for item in report(cluster)["problems"]}


def test_space_is_reclaimed_during_writes(etcd: str, tmp_path: Path) -> None:
    """Every database shrinks, and no acknowledged write is lost."""
    with cluster_of("abc", etcd, tmp_path) as cluster, cluster.written_to():
        cluster.shell(
            "set -a; . ./etcdctl.env; "
            "for n in 1 2 3 4 5 6; do head -c 1000000 /dev/zero | etcdctl put large; done"
        )
        cluster.etcdctl("del", "large")
        done = cluster.try_imagegen("reclaim", "cluster.yaml")
        assert done.returncode == 0, done.stderr
        sizes = re.findall(r"^(\w): defragmented from .* MiB to .* KiB$", done.stdout, re.MULTILINE)
        assert sorted(sizes) == ["a", "b", "c"], done.stdout
