"""Change members that released versions of imagegen have built."""

import re
import subprocess
import sys
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from imagegen import __version__
from imagegen.documents import guest
from tests.docs.pages import list_inline_code, read
from tests.harness.namespaces.cluster import NamespaceCluster, formed_from, require_namespaces
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Booted
from tests.harness.versions import NEWEST_3_5
from tests.helpers.git import export
from tests.real_etcd.backups import back_up, running_release
from tests.real_etcd.specs import spec_with
from tests.real_etcd.typist import Typist
from tests.real_etcd.upgrade import Upgrades
from tests.releases.files import list_versions

pytestmark = [pytest.mark.etcd, pytest.mark.full]

OLD, NEW = "3.5.35", NEWEST_3_5


def built_by(
    source: Path, folder: Path, releases, *options: str
) -> AbstractContextManager[NamespaceCluster]:
    """Form a cluster from the seeds that the imagegen in ``source`` builds."""
    require_namespaces(OLD)
    archive, _ = releases(OLD)
    (folder / "cluster.yaml").write_text(spec_with(archive))
    command = (sys.executable, "-m", "imagegen", "build", "cluster.yaml", *options)
    subprocess.run(command, cwd=folder, env={"PYTHONPATH": str(source)}, check=True)
    return formed_from(
        folder / "out/small", OLD, folder / "lab", machine=Booted, served=archive.parent
    )


def change_renew_and_upgrade(
    cluster: NamespaceCluster, folder: Path, releases, *options: str
) -> None:
    """Run each kind of script on the first member, while a client writes."""
    upgrades = Upgrades(cluster, releases)
    first = upgrades.members[0]

    def run(kind: str, *command: str) -> None:
        done = cluster.try_imagegen(*command, "cluster.yaml", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        done = first.run(
            "sh", str(folder / "out/small" / kind / first.name / "apply.sh"), timeout=300
        )
        assert done.stdout.endswith("done\n"), done.stdout + done.stderr

    with cluster.written_to():
        (folder / "cluster.yaml").write_text(
            f"{spec_with(releases(OLD)[0])}etcd: {{quota: 3GiB}}\n"
        )
        processes = first.etcd
        run("apply", "apply")
        assert first.etcd != processes
        key = first.folder / "etc/etcd/peer-key.pem"
        old_key = key.read_text()
        run("renew", "certs", "renew", "--new-keys")
        assert key.read_text() != old_key
        run("revoke", "certs", "revoke", "--serial", "1234")
        assert "ETCD_CLIENT_CRL_FILE" in first.settings
        upgrades.wait_until_at("3.5")
        upgrades.plan(NEW, *options)
        upgrades.apply(first)
    assert upgrades.versions() == [NEW, OLD, OLD]


@pytest.mark.parametrize("version", list_versions(since="0.3.0"))
def test_the_upgrade_steps_of_the_manual(version, releases, tmp_path):
    """The user has exported all templates, and has added a variable to one of them."""
    steps = read(Path("docs/upgrade-imagegen.md")).partition("\n## ")[0]
    source, templates = export(version, tmp_path), tmp_path / "templates"
    command = (sys.executable, "-m", "imagegen", "templates", "export", str(templates))
    subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": str(source)}, check=True)
    with (templates / "etcd.env.j2").open("a") as template:
        template.write("ETCD_MAX_TXN_OPS=200\n")

    with built_by(source, tmp_path, releases, "--templates=templates") as cluster:
        Ssh(cluster, tmp_path / "ssh")
        typist = Typist(cluster, tmp_path, {})
        before, template_step, after = re.split(r"(?m)^(3\. .*)", steps)
        with cluster.written_to():
            typist.follow(before)
            [setting] = list_inline_code(template_step)
            with (tmp_path / "cluster.yaml").open("a") as spec:
                spec.write(setting.replace("DIR", "templates"))
            typist.follow(after)
        assert "member-programs" not in typist.type("imagegen status cluster.yaml")
        typist.type("imagegen diff cluster.yaml --exit-code")
        for member in cluster.members:
            program = (member.folder / guest.PROGRAM.lstrip("/")).read_text()
            assert f"# imagegen {__version__};" in program
            assert "ETCD_MAX_TXN_OPS=200" in member.run("cat", guest.ETCD_DEFAULTS).stdout


@pytest.mark.parametrize("version", list_versions())
def test_members_of_a_released_version(version, releases, tmp_path):
    with built_by(export(version, tmp_path), tmp_path, releases) as cluster:
        program = cluster.members[0].folder / guest.PROGRAM.lstrip("/")
        current = f"#!/usr/bin/python3 -I\n# imagegen {__version__};"
        assert not program.read_text().startswith(current)
        if version in list_versions(since="0.4.0"):  # with today's settings, except for the CRL
            cluster.imagegen("apply", "cluster.yaml")
            cluster.run_scripts("apply")
            assert all("ETCD_CLIENT_CRL_FILE" in member.settings for member in cluster.members)
            processes = [member.etcd for member in cluster.members]
            cluster.run_scripts("apply")
            assert [member.etcd for member in cluster.members] == processes
        change_renew_and_upgrade(cluster, tmp_path, releases)
        assert program.read_text().startswith(current)


def test_a_cluster_with_backups_takes_apply_with_one_restart_for_the_crl(tmp_path):
    with running_release("0.12.0", tmp_path) as cluster:
        first = cluster.members[0]
        saved = back_up(first)
        assert saved["reason"] == ""
        Ssh(cluster, tmp_path / "ssh")
        typist, processes = Typist(cluster, tmp_path, {}), [m.etcd for m in cluster.members]
        with cluster.written_to():
            output = typist.type("imagegen apply cluster.yaml --ssh --yes")
        assert output.count("restarting") == len(processes)
        for member, process in zip(cluster.members, processes, strict=True):
            assert member.etcd != process
            assert "ETCD_CLIENT_CRL_FILE" in member.settings
        typist.type("imagegen diff cluster.yaml --ssh --exit-code")
        for path in (guest.PROGRAM, guest.BACKUP_PROGRAM):
            assert f"# imagegen {__version__};" in (first.folder / path.lstrip("/")).read_text()
        assert back_up(first)["proven_timestamp_seconds"] == saved["proven_timestamp_seconds"]
