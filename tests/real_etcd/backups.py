"""Form a cluster that makes backups, and run them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster, booted
from tests.harness.namespaces.machine import Member
from tests.harness.namespaces.packages import offer, package
from tests.harness.namespaces.systemd import Packaged
from tests.real_etcd.specs import spec_of_debian

METRICS = "var/lib/prometheus/node-exporter"


BACKUP = """
backup:
  repository: REPOSITORY
  password_file: restic-password
  every: 1h
"""


SERVER = "rest:http://192.0.2.1:8000/"


@contextmanager
def running(backup: str, folder: Path) -> Iterator[NamespaceCluster]:
    """Form a cluster with the packages of Debian 12, next to a REST server that only appends."""
    (folder / "restic-password").write_text("correct horse\n")
    served = folder / "served"
    served.mkdir()
    programs = Path(require_program("restic-0.14")).resolve().parents[2]
    [restic] = programs.glob("packages/restic_*.deb")
    offer(served, package("3.4"), package("3.4", "etcd-client"), restic)
    options = ("--no-auth", "--append-only", "--listen=192.0.2.1:8000", f"--path={folder}/rest")
    with booted(spec_of_debian(12) + backup, "3.4", folder, served, Packaged) as cluster:
        for member in cluster.members:
            (member.folder / METRICS).mkdir(parents=True)
        with cluster.operator.while_running(require_program("rest-server"), *options):
            yield cluster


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


def imagegen(cluster: NamespaceCluster, *arguments: str) -> str:
    """Run imagegen with the restic of Debian 13."""
    program = Path(require_program("restic-0.18")).resolve().parent
    script = f"""import os, runpy; os.environ["PATH"] += ":{program}"
runpy.run_module("imagegen", run_name="__main__")"""
    done = cluster.try_imagegen(*arguments, script=script)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
