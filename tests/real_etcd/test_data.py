"""Find members whose data differs, and repair the cluster, with real etcd."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.helpers.releases import upstream

from .lab import Lab, Member, build, eventually, lab_of, require_lab
from .test_membership import cluster_of, member, spec_of
from .test_renewal import Cluster
from .versions import spec_for

pytestmark = pytest.mark.etcd


def report(lab: Lab, *arguments: str) -> dict[str, Any]:
    """Return the report of `imagegen status`."""
    done = lab.imagegen("status", "cluster.yaml", "--json", *arguments)
    assert done.stdout, done.stderr
    answer: dict[str, Any] = json.loads(done.stdout)
    assert done.returncode == int(not answer["healthy"])
    return answer


def find(answer: dict[str, Any], kind: str) -> dict[str, str]:
    [finding] = [item for item in answer["problems"] if item["kind"] == kind]
    return finding


def back_up(machine: Member, folder: Path) -> None:
    """Copy a member's data as the backup of a running VM does."""
    time.sleep(0.5)  # etcd writes its database every 100 ms
    with machine.paused():
        command = ["cp", "--archive", "--sparse=always", machine.folder / "var/lib/etcd", folder]
        subprocess.run(command, check=True)


@pytest.fixture
def restored(etcd: str, tmp_path: Path) -> Iterator[Lab]:
    """A cluster from three backups: c has a write that a and b have lost."""
    with cluster_of("abc", etcd, tmp_path) as lab:
        lab.etcdctl("put", "key", "first")
        for name in "ab":
            back_up(member(lab, name), tmp_path / name)
        lab.etcdctl("put", "lost", "yes")
        back_up(member(lab, "c"), tmp_path / "c")
        for machine in lab.members:
            machine.kill()
        for machine in lab.members:
            data = machine.folder / "var/lib/etcd"
            shutil.rmtree(data)
            shutil.move(tmp_path / machine.name, data)
        for name in "ab":
            member(lab, name).start()
        urls = ",".join(member(lab, name).client_url for name in "ab")
        eventually(
            lambda: lab.try_etcdctl("put", "key", "x", ENDPOINTS=urls).returncode == 0, "a quorum"
        )
        for number in range(3):
            lab.etcdctl("put", f"key-{number}", "new", ENDPOINTS=urls)
        member(lab, "c").start()
        lab.wait_until_healthy()
        yield lab


@pytest.mark.parametrize("etcd", ["3.5"])
def test_members_from_different_backups(restored: Lab, tmp_path: Path) -> None:
    """Raft does not notice the difference. The hint leads to a healthy cluster."""
    lab = restored
    answer = report(lab)
    assert answer["data"]["groups"] == [["a", "b"], ["c"]]
    finding = find(answer, "data-differs")
    assert finding["where"] == "c"

    done = lab.imagegen("snapshot", "save", "cluster.yaml", "majority.db")
    assert done.returncode == 0, done.stderr
    assert re.search(r"source: [ab], ", done.stdout)
    save, replace = re.findall(r"imagegen (\w+ \w+ SPEC [^`(]*\w)", finding["hint"])
    for command in save, replace:
        words = {"SPEC": "cluster.yaml", "FILE": "c.db"}
        done = lab.imagegen(*(words.get(word, word) for word in command.split()))
        assert done.returncode == 0, done.stderr
    databases = {name: (tmp_path / f"{name}.db").read_bytes() for name in ("majority", "c")}
    assert {name: b"lost" in content for name, content in databases.items()} == {
        "majority": False,
        "c": True,
    }

    lab.new_machine("c").boot()
    done = lab.imagegen("member", "replace", "cluster.yaml", "c", "--wait", "1m")
    assert done.returncode == 0, done.stderr
    answer = report(lab)
    assert answer["healthy"], answer["problems"]
    assert answer["data"]["why"].startswith("a, b and c have the same keys")


@pytest.mark.parametrize("release", ["3.5.35", "3.5.36"])
def test_permissions_during_an_alarm(release: str, tmp_path: Path) -> None:
    """The warning is true: only 3.5.35 lets a user delete a key without permission.

    There, a script does not restart etcd. The command in the hint ends the alarm.
    """
    spec = yaml.safe_load(spec_of("a")) | {
        "clients": [{"name": "admin", "common_name": "root"}],
        "etcd": {"settings": {"ETCD_QUOTA_BACKEND_BYTES": "1000000"}},
    }
    built = build(spec_for(upstream("3.5"), yaml.safe_dump(spec)), tmp_path)
    require_lab(release)
    with lab_of(built, release, tmp_path / "lab") as lab:
        admin = {"CERT": "admin.pem", "KEY": "admin-key.pem"}
        lab.etcdctl("put", "secret", "x")
        for command in (
            "user add root --no-password",
            "user grant-role root root",
            "user add client --no-password",
            "auth enable",
        ):
            lab.etcdctl(*command.split())
        put = partial(lab.try_etcdctl, "put", "log", "x" * 100_000, **admin)
        eventually(lambda: "space exceeded" in put().stderr, "the database is full")
        finding = find(report(lab), "alarm-nospace")
        is_unchecked = release == "3.5.35"
        assert ("does not check permissions" in finding["what"]) is is_unchecked
        assert (lab.try_etcdctl("del", "secret").returncode == 0) is is_unchecked
        text = (tmp_path / "cluster.yaml").read_text()
        (tmp_path / "cluster.yaml").write_text(text.replace("1000000", "2000000"))
        assert lab.imagegen("apply", "cluster.yaml").returncode == 0
        [machine] = lab.members
        script = Cluster(tmp_path, lab).apply(machine, "apply")
        assert script.returncode == int(is_unchecked), script.stdout + script.stderr
        assert ("the alarm NOSPACE is raised" in script.stderr) is is_unchecked
        assert (machine.settings["ETCD_QUOTA_BACKEND_BYTES"] == "1000000") is is_unchecked
        assert "quota" not in finding["hint"].partition("disarms the alarm")[0]
        assert "`imagegen reclaim SPEC`" in finding["hint"]
        assert "root role" in lab.imagegen("reclaim", "cluster.yaml").stderr
        done = lab.imagegen("reclaim", "cluster.yaml", "--user", "root")
        assert done.returncode == 0, done.stderr
        assert "alarm-nospace" not in {item["kind"] for item in report(lab)["problems"]}


def test_space_is_reclaimed_during_writes(etcd: str, tmp_path: Path) -> None:
    """Every database shrinks, and no acknowledged write is lost."""
    with cluster_of("abc", etcd, tmp_path) as lab, lab.written_to():
        lab.shell(
            "set -a; . ./etcdctl.env; "
            "for n in 1 2 3 4 5 6; do head -c 1000000 /dev/zero | etcdctl put large; done"
        )
        lab.etcdctl("del", "large")
        done = lab.imagegen("reclaim", "cluster.yaml")
        assert done.returncode == 0, done.stderr
        sizes = re.findall(r"^(\w): defragmented from .* MiB to .* KiB$", done.stdout, re.MULTILINE)
        assert sorted(sizes) == ["a", "b", "c"], done.stdout
