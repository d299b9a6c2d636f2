"""Move kubeadm's stacked etcd to new machines as docs/adopt.md says, while Kubernetes runs."""

import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from textwrap import dedent

import pytest
import yaml

from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster, require_namespaces
from tests.harness.namespaces.systemd import Booted
from tests.harness.waiting import eventually
from tests.helpers.programs import PYTHON_SHEBANG
from tests.helpers.releases import real_archive
from tests.kubernetes.installation import Installation
from tests.real_etcd.old_cluster import OLD_ADDRESSES, SECTIONS, get_block, list_commands

from .control_plane import PATIENCE, VERSION, ControlPlane, find_kubernetes

pytestmark = [pytest.mark.kubernetes, pytest.mark.full]

#: The version for which kubeadm writes etcd.yaml.
ETCD = "3.6"
MANIFESTS = "/etc/kubernetes/manifests"


@pytest.fixture
def kubernetes(tmp_path: Path) -> Iterator[Installation]:
    """Start one control-plane machine with stacked etcd."""
    require_namespaces(ETCD)
    find_kubernetes()
    empty = tmp_path / "out/empty"
    empty.mkdir(parents=True)
    (empty / "manifest.json").write_text('{"members": []}')
    with ExitStack() as closing:
        closing.callback(shutil.rmtree, tmp_path / "lab", ignore_errors=True)
        cluster = NamespaceCluster(empty, ETCD, tmp_path / "lab", closing, machine=Booted)
        cluster.use_output(tmp_path / "out/prod")
        cluster.client = tmp_path / "out/prod/client"
        kubernetes = Installation(cluster, tmp_path, closing, {"cp-1": OLD_ADDRESSES[0]})
        machine = kubernetes.add_machine("cp-1")
        machine.install("etcd", f'#!/bin/sh\nexec {require_program(f"etcd-{ETCD}")} "$@"\n')
        machine.type(f"kubeadm init --kubernetes-version {VERSION}")
        yield kubernetes


def point_kubernetes_at_the_new_members(machine: ControlPlane) -> None:
    section = SECTIONS["Point Kubernetes at the new members"]
    flag, external = map(dedent, re.findall(r"```text\n(.*?) *```", section, re.DOTALL))
    before = machine.api_server
    machine.type(f"sed -i 's|--etcd-servers=.*|{flag.strip()}|' {MANIFESTS}/kube-apiserver.yaml")
    eventually(lambda: machine.api_server not in ("", before), "a restart", seconds=PATIENCE)
    machine.wait_until_ready()
    editor = f"""{PYTHON_SHEBANG}
import pathlib, sys, yaml
file = pathlib.Path(sys.argv[1])
config_map = yaml.safe_load(file.read_text())
settings = yaml.safe_load(config_map["data"]["ClusterConfiguration"]) | {yaml.safe_load(external)}
config_map["data"]["ClusterConfiguration"] = yaml.safe_dump(settings)
file.write_text(yaml.safe_dump(config_map))
"""
    machine.install("edit-etcd", editor)
    [edit] = re.findall("`(kubectl .*?)`", section)
    machine.type(f"EDITOR=edit-etcd {edit}")


def list_managed_certificates(machine: ControlPlane) -> str:
    """Return the certificates that kubeadm would renew with the configuration in the cluster."""
    config = "kubectl -n kube-system get configmap kubeadm-config -o 'jsonpath={.data.*}'"
    return machine.type(
        f"{config} >/run/c.yaml; kubeadm certs check-expiration --config /run/c.yaml"
    )


def test_stacked_etcd_becomes_external(kubernetes):
    machine = kubernetes.machines["cp-1"]
    [adopt] = list_commands("From kubeadm")
    *additions, removal, _, _ = list_commands("To new addresses")
    archive, _ = real_archive(kubernetes.folder, ETCD)
    assert "etcd-server" in list_managed_certificates(machine)
    with kubernetes.losing_nothing(restarts=True):
        kubernetes.type(f"scp -r root@cp-1:/etc/kubernetes . && {adopt}")
        kubernetes.edit_spec(**yaml.safe_load(get_block("To new addresses", "yaml")))
        kubernetes.offer_release(archive)
        for command in list_commands("Move the members"):
            kubernetes.type(command)
        for command in additions:
            kubernetes.boot_member(command, command.split()[4])
        point_kubernetes_at_the_new_members(machine)
        kubernetes.type(removal)
        machine.type(f"mv {MANIFESTS}/etcd.yaml /etc/kubernetes/")
        eventually(lambda: not machine.run("pgrep", "etcd").stdout, "the old member has stopped")
    assert "cp-1" not in kubernetes.cluster.etcdctl("member", "list")
    assert "etcd-server" not in list_managed_certificates(machine)
    assert "certs rotate-ca" in kubernetes.type("imagegen status cluster.yaml --wait 5m")
