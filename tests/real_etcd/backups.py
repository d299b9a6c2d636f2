"""Form a cluster that makes backups, and run them."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime, timedelta
from pathlib import Path

from tests.conftest import require_program
from tests.docs.pages import read, split_sections
from tests.harness.namespaces.cluster import (
    NamespaceCluster,
    booted,
    formed_from,
    require_namespaces,
)
from tests.harness.namespaces.machine import Member
from tests.harness.namespaces.packages import offer, package
from tests.harness.namespaces.systemd import Packaged
from tests.helpers.git import export
from tests.real_etcd.specs import spec_of_debian
from tests.real_etcd.typist import Typist

METRICS = "var/lib/prometheus/node-exporter"


BACKUP = """
backup:
  repository: REPOSITORY
  password_file: restic-password
  every: 1h
"""


SERVER = "rest:http://192.0.2.1:8000/"


@contextmanager
def running(backup: str, folder: Path, restic: str = "0.14") -> Iterator[NamespaceCluster]:
    """Form a cluster with the etcd of Debian 12, next to a REST server that only appends."""
    (folder / "restic-password").write_text("correct horse\n")
    spec = spec_of_debian(12) + backup
    with booted(spec, "3.4", folder, offer_packages(folder, restic), Packaged) as cluster:
        for member in cluster.members:
            (member.folder / METRICS).mkdir(parents=True)
        with serving_backups(cluster, folder):
            yield cluster


@contextmanager
def running_release(version: str, folder: Path) -> Iterator[NamespaceCluster]:
    """Form such a cluster from the seeds that a released version builds."""
    require_namespaces("3.4")
    (folder / "restic-password").write_text("correct horse\n")
    (folder / "restic-password").chmod(0o600)
    (folder / "cluster.yaml").write_text(spec_of_debian(12) + BACKUP.replace("REPOSITORY", SERVER))
    build = (sys.executable, "-m", "imagegen", "build", "cluster.yaml")
    subprocess.run(build, cwd=folder, env={"PYTHONPATH": export(version, folder)}, check=True)
    built, served = folder / "out/small", offer_packages(folder)
    with formed_from(built, "3.4", folder / "lab", machine=Packaged, served=served) as cluster:
        for member in cluster.members:
            (member.folder / METRICS).mkdir(parents=True)
        with serving_backups(cluster, folder):
            yield cluster


def offer_packages(folder: Path, restic: str = "0.14", etcd: str = "3.4") -> Path:
    """Return a new directory for a web server, with Debian's packages of these versions."""
    (served := folder / "served").mkdir()
    programs = Path(require_program(f"restic-{restic}")).resolve().parents[2]
    [restic_package] = programs.glob("packages/restic_*.deb")
    offer(served, package(etcd), package(etcd, "etcd-client"), restic_package)
    return served


def serving_backups(cluster: NamespaceCluster, folder: Path) -> AbstractContextManager[None]:
    """Run the REST server on the operator's machine while the context is open."""
    options = ("--no-auth", "--append-only", "--listen=192.0.2.1:8000", f"--path={folder}/rest")
    return cluster.operator.while_running(require_program("rest-server"), *options)


def follow_set_up(cluster: NamespaceCluster, folder: Path) -> str:
    """Follow "Set up" of docs/backups.md with the REST server, and return the output."""
    section = split_sections(read(Path("docs/backups.md")))["Set up"]
    section = re.sub("repository: s3:.*", f"repository: {SERVER}", section)
    section = re.sub(" *(environment_file|keep): .*\n", "", section)  # the server only appends
    return Typist(cluster, folder, {"restic": "restic-0.18"}).follow(section)


def back_up(member: Member) -> dict[str, str]:
    """Run the unit, as its timer does, and return the metrics, with the reason for a failure."""
    member.run("systemctl", "reset-failed", "imagegen-backup")  # systemd limits frequent starts
    member.run("systemctl", "start", "imagegen-backup")
    text = (member.folder / METRICS / "imagegen_backup.prom").read_text()
    metrics = dict(re.findall(r"imagegen_backup_(\w+)\{.*\} (.*)", text))
    return metrics | dict(re.findall('(reason)="(.*)"', text))


def make_due(member: Member) -> None:
    """Let each run make a backup."""
    settings = member.folder / "etc/imagegen/backup.json"
    settings.write_text(settings.read_text().replace('"every": 3600', '"every": 1'))


def list_backup_ids(cluster: NamespaceCluster) -> list[str]:
    """Return the first column of `backup list`."""
    _, *rows = imagegen(cluster, "backup", "list", "cluster.yaml").splitlines()
    return [row.split()[0] for row in rows]


def compose_old_backup(cluster: NamespaceCluster, days: int) -> tuple[str, ...]:
    """Return restic's arguments for a backup of this age, whose content is standard input."""
    tags = f"cluster-id={cluster.manifest['cluster_id']},revisions=1-1,member=old,size=1"
    made = f"{datetime.now() - timedelta(days=days):%Y-%m-%d %H:%M:%S}"
    path = "--stdin-filename=/var/lib/imagegen-backup/work/etcd.db"
    return "backup", f"--tag={tags}", "--host=small", f"--time={made}", "--stdin", path


def imagegen(cluster: NamespaceCluster, *arguments: str) -> str:
    """Run imagegen with the restic of Debian 13."""
    program = Path(require_program("restic-0.18")).resolve().parent
    script = f"""import os, runpy; os.environ["PATH"] += ":{program}"
runpy.run_module("imagegen", run_name="__main__")"""
    done = cluster.try_imagegen(*arguments, script=script)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
