"""Put a snapshot onto running machines with `imagegen snapshot restore`."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from imagegen.documents import guest
from tests.harness.namespaces.cluster import NamespaceCluster, booted
from tests.harness.namespaces.machine import PATH, Member
from tests.harness.namespaces.packages import offer, package
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Packaged
from tests.harness.versions import NEWEST_3_5
from tests.harness.writer import PREFIX
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd.recovery import WithOwnTemporaryFiles
from tests.real_etcd.specs import spec_of_debian, spec_with

pytestmark = pytest.mark.etcd


def save_and_continue(cluster: NamespaceCluster) -> None:
    cluster.etcdctl("put", "before", "kept")
    assert cluster.try_imagegen("snapshot", "save", "cluster.yaml", "saved.db").returncode == 0
    cluster.etcdctl("put", "after", "only in the old data")


def check_restored(cluster: NamespaceCluster) -> None:
    """Check the data, the store, the kept directories, and that the start check knows the data."""
    status = cluster.try_imagegen("status", "cluster.yaml", "--wait", "100s")
    assert status.returncode == 0, status.stdout + status.stderr
    for member in cluster.members:
        keys = cluster.etcdctl("get", "", "--prefix", "--keys-only", ENDPOINTS=member.client_url)
        assert keys.split() == ["before"]
        files = [path for path in member.folder.glob("var/lib/**/before-*/**/*") if path.is_file()]
        assert any(
            b"only in the old data" in path.read_bytes() for path in files if path.suffix == ".wal"
        )
        assert not (member.folder / guest.SNAPSHOT.lstrip("/")).exists()
    assert cluster.members[0].run("systemctl", "restart", "etcd", timeout=120).returncode == 0
    cluster.wait_until_healthy()


def run_killed(member: Member, script: Path) -> list[str]:
    """Run a script until it is done, and kill it after each new line."""
    lines: list[str] = []
    while not lines or not lines[-1].endswith("done\n"):
        with subprocess.Popen(
            member.inside("sh", str(script)),
            env={"PATH": PATH}, text=True, stdout=subprocess.PIPE, start_new_session=True,
        ) as process:  # fmt: skip
            assert process.stdout
            new = next((line for line in process.stdout if line not in lines), "")
            assert new, lines
            lines.append(new)
            os.killpg(process.pid, signal.SIGKILL)
        # As after a reboot: etcd must not start with incomplete data.
        member.run("systemctl", "start", "--no-block", "etcd")
    return lines


def test_scripts_are_interrupted_at_each_step(tmp_path: Path) -> None:
    """Use a separate WAL directory, and raise the revision for Kubernetes."""
    archive, _ = real_archive(tmp_path, "3.6")
    more = "etcd: {wal_directory: /var/lib/etcd/wal}\nclients: [{name: k, for: kube-apiserver}]\n"
    with booted(spec_with(archive) + more, "3.6", tmp_path, archive.parent) as cluster:
        save_and_continue(cluster)
        record = (tmp_path / "pki/small/cluster.json").read_text()
        command = ("snapshot", "restore", "cluster.yaml", "saved.db")
        assert cluster.try_imagegen(*command).returncode == 2  # it cannot ask
        assert cluster.try_imagegen(*command, "--dry-run").returncode == 0
        assert (tmp_path / "pki/small/cluster.json").read_text() == record
        for member in cluster.members:
            done = cluster.try_imagegen(*command, "--yes")  # a repeated command continues
            assert done.returncode == 0, done.stderr
            script = tmp_path / "out/small/restore" / member.name / "apply.sh"
            assert "snapshot-missing" in list_kinds(member.run("sh", str(script)).stderr)
            (script.parent / "snapshot.db").write_bytes((tmp_path / "saved.db").read_bytes())
            assert len(run_killed(member, script)) > 4
            assert member.run("sh", str(script), timeout=120).returncode == 0
        check_restored(cluster)
        assert json.loads(cluster.etcdctl("get", "x", "-w", "json"))["header"]["revision"] > 10**9


def test_etcd_3_4_without_a_quorum_over_ssh(tmp_path: Path) -> None:
    served = tmp_path / "served"
    served.mkdir()
    offer(served, package("3.4"), package("3.4", "etcd-client"))
    with booted(spec_of_debian(12), "3.4", tmp_path, served, Packaged) as cluster:
        save_and_continue(cluster)
        ssh = Ssh(cluster, tmp_path / "ssh")
        for member in cluster.members[1:]:
            member.stop()
        output = ssh.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", cwd=tmp_path)
        assert output.count("\nwarning: small-") == 3  # where the old data is
        check_restored(cluster)


#: A restore is interrupted once after each of these lines of each member.
STEPS = re.compile(r"^small-\d: (done|.* \[(copying|stopping|moving-data)\])")


def restore_with_interruptions(cluster: NamespaceCluster, ssh: Ssh, folder: Path) -> set[str]:
    """Press Ctrl-C at each step, and run `status` before the next attempt. Return the IDs."""
    seen, ids = set(), set()
    while True:
        command = ("snapshot", "restore", "cluster.yaml", "saved.db")
        with ssh.start_imagegen(*command, cwd=folder) as process:
            assert process.stdout
            step = next(
                (line for line in process.stdout if STEPS.match(line) and line not in seen), ""
            )
            seen.add(step)
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=600)
        assert step, seen
        report = json.loads(cluster.try_imagegen("status", "cluster.yaml", "--json").stdout)
        ids.add(report["cluster_id"])
        errors = [problem for problem in report["problems"] if problem["severity"] == "error"]
        if not errors or errors[0]["kind"] != "unfinished-run":
            return ids
        assert {problem["kind"] for problem in errors} <= {"unfinished-run", "unreachable"}, errors


@pytest.mark.parametrize("etcd", [pytest.param(NEWEST_3_5, marks=pytest.mark.full), "3.7"])
def test_an_interrupted_restore_loses_only_the_writes_of_the_old_cluster(etcd, tmp_path):
    """Those writes can be rescued afterwards, and one command returns to the earlier data."""
    archive, _ = real_archive(tmp_path, etcd)
    with booted(spec_with(archive), etcd, tmp_path, tmp_path, WithOwnTemporaryFiles) as cluster:
        ssh = Ssh(cluster, tmp_path / "ssh")
        save_and_continue(cluster)
        with cluster.writing() as writer:
            assert len(restore_with_interruptions(cluster, ssh, tmp_path)) == 1
            assert cluster.try_imagegen("status", "cluster.yaml", "--wait", "5m").returncode == 0
        keys = set(cluster.etcdctl("get", "", "--prefix", "--keys-only").split())
        assert ("before" in keys, "after" in keys) == (True, False)
        acknowledged = sorted(writer.writes().acknowledged)
        lost = [number for number in acknowledged if f"{PREFIX}{number}" not in keys]
        assert lost == acknowledged[: len(lost)] != acknowledged

        for member in cluster.members:
            (member.folder / "var/tmp").chmod(0o1777)
            rescue = (
                "cluster.yaml",
                f"{member.name}.db",
                "--from",
                member.name,
                "--before-restore",
            )
            with ssh.start(
                sys.executable,
                "-m",
                "imagegen",
                "snapshot",
                "rescue",
                *rescue,
                "--ssh",
                cwd=tmp_path,
            ) as process:
                output = process.communicate(timeout=600)[0]
            assert process.returncode == 0, output
        [newest] = re.findall(r"Use (\S+), which has the newest log", output)
        content = (tmp_path / newest).read_bytes()
        assert all(f"{PREFIX}{number}\x10".encode() in content for number in lost)

        [saved] = tmp_path.glob("before-restore-*.db")
        ssh.imagegen("snapshot", "restore", "cluster.yaml", saved.name, cwd=tmp_path)
        assert cluster.etcdctl("get", "after", "--print-value-only") == "only in the old data"


@pytest.mark.parametrize("etcd", [pytest.param(NEWEST_3_5, marks=pytest.mark.full), "3.7"])
def test_old_copies_of_the_store_and_old_scripts_lose_no_write(etcd, tmp_path):
    """One copy is from before two restores, and the other from the middle of the first."""
    archive, _ = real_archive(tmp_path, etcd)
    restore = ("snapshot", "restore", "cluster.yaml", "saved.db")

    def copy_store(name: str) -> tuple[str, ...]:
        for folder in ("pki", "out"):
            shutil.copytree(tmp_path / folder, tmp_path / name / folder, symlinks=True)
        return "--pki", f"{name}/pki", "--output", f"{name}/out"

    with booted(spec_with(archive), etcd, tmp_path, tmp_path) as cluster:
        ssh = Ssh(cluster, tmp_path / "ssh")
        save_and_continue(cluster)
        before = copy_store("before")
        cluster.imagegen(*restore, "--yes")
        during = copy_store("during")
        for _ in range(2):
            ssh.imagegen(*restore, cwd=tmp_path)

        with cluster.written_to() as writer:
            for copy in (before, during):
                refusal = ssh.imagegen(*restore, *copy, cwd=tmp_path, status=1)
                assert "unknown-cluster" in list_kinds(refusal)
            kinds = list_kinds(cluster.imagegen("status", "cluster.yaml", *during[:2], status=1))
            assert ("unknown-cluster" in kinds, "unfinished-run" in kinds) == (True, False)
            for member in cluster.members:
                script = tmp_path / "during/out/small/restore" / member.name / "apply.sh"
                shutil.copy(tmp_path / "saved.db", script.parent)
                assert list_kinds(member.run("sh", str(script)).stderr) == ["unknown-cluster"]

        [unknown] = re.findall(r"--replace-cluster (\w+)", refusal)
        ssh.imagegen(*restore, *during, "--replace-cluster", unknown, cwd=tmp_path)
        [saved] = tmp_path.glob(f"before-restore-{unknown}-*.db")
        ssh.imagegen(*restore[:-1], saved.name, *during, cwd=tmp_path)
        keys = cluster.etcdctl("get", PREFIX, "--prefix", "--keys-only").split()
        assert {f"{PREFIX}{number}" for number in writer.writes().acknowledged} <= set(keys)
