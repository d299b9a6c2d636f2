"""Bring keys and programs to waiting members, with real sshd, systemd and first boot."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.namespaces.cluster import NamespaceCluster, require_namespaces
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Booted
from tests.harness.waiting import eventually
from tests.helpers.command import Run
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd.specs import spec_with

pytestmark = pytest.mark.etcd


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[NamespaceCluster]:
    """Return machines that wait for a disk. The first one's user-data lacks the programs."""
    require_namespaces("3.7")
    (tmp_path / "cluster.yaml").write_text(spec_with(real_archive(tmp_path, "3.7")[0]))
    run = Run("build", "cluster.yaml", "--target", "generic", "--limit", "40000", cwd=tmp_path)
    assert run.status == 0, run.err
    output = tmp_path / "out/small"
    shutil.copy(output / "members/small-1/generic/user-data", output / "members/small-1")
    with ExitStack() as closing:
        closing.callback(shutil.rmtree, tmp_path / "lab", ignore_errors=True)
        cluster = NamespaceCluster(output, "3.7", tmp_path / "lab", closing, machine=Booted)
        closing.enter_context(cluster.serving(tmp_path))
        yield cluster


def test_members_get_what_they_wait_for(cluster: NamespaceCluster, tmp_path: Path) -> None:
    first, second, third = cluster.members
    ssh = Ssh(cluster, tmp_path / "ssh")
    (first.folder / "etc/etcd/program-firstboot").write_text("#!/bin/sh\ntouch /run/was-run\n")
    for member in cluster.members:
        member.start()
    eventually(lambda: "does not belong to this seed" in first.log, "the wrong program is refused")
    for member in (second, third):
        eventually(lambda m=member: "private keys are missing" in m.log, "it waits for its keys")

    # A member that waits for its disk also notices files that were copied by hand.
    other = ("--secrets", "external", "--member", third.name, "--output", "copied")
    assert Run("build", "cluster.yaml", *other, cwd=tmp_path).status == 0
    for key in tmp_path.glob(f"copied/small/members/{third.name}/keys/*-key.pem"):
        shutil.copy(key, third.folder / "etc/etcd")
    eventually(lambda: third.started, "it continues")

    second.run("sh", "-c", "kill $(cat /run/sshd.pid)")
    command = (sys.executable, "-m", "imagegen", "member", "send-keys", "cluster.yaml")
    with ssh.start(*command, cwd=tmp_path) as process:
        assert any("waiting-for-machine" in list_kinds(line) for line in process.stdout)
        ssh.start_server(second)
        output = process.stdout.read()
    assert process.returncode == 0, output
    assert f"{third.name}: already has its keys" in output
    cluster.wait_until_healthy()
    assert first.run("test", "-e", "/run/was-run").returncode
    assert first.run("stat", "--format=%a %U", "/etc/etcd/peer-key.pem").stdout == "400 etcd\n"

    with ssh.start(*command, cwd=tmp_path) as process:
        output = process.stdout.read()
    assert (process.returncode, "sent" in output) == (0, False), output
