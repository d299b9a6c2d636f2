"""Follow docs/kubernetes.md, and change the etcd cluster while Kubernetes writes and watches.

The tests share one cluster, and run in their order.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from tests.docs.pages import list_shell_lines, read_section
from tests.harness.namespaces.cluster import NamespaceCluster, require_namespaces
from tests.harness.namespaces.sshd import create_key
from tests.harness.namespaces.systemd import Booted
from tests.harness.versions import NEWEST_3_5
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import not_prose
from tests.helpers.releases import real_archive
from tests.kubernetes.installation import Installation, format_url, read_blocks

from .control_plane import VERSION, find_kubernetes

pytestmark = [pytest.mark.kubernetes, pytest.mark.xdist_group("kubernetes")]

ETCD = NEWEST_3_5
ADDRESSES = {"cp-1": "10.240.0.51", "cp-2": "10.240.0.52"}
#: The operator's changes in kubeadm.yaml. Without a version, kubeadm would look one up online.
EDITOR = f"""#!/bin/sh
sed -i 's/^# controlPlaneEndpoint: .*/controlPlaneEndpoint: cp-1:6443/' "$1"
echo 'kubernetesVersion: {VERSION}' >>"$1"
"""


def build_seeds(folder: Path) -> None:
    """Create and build the page's spec. Members download etcd from the operator's machine."""
    archive, _ = real_archive(folder, ETCD)
    [[(_, init), (_, build)]] = read_blocks("Create the etcd cluster")

    def run(command: str) -> None:
        arguments = re.sub(r"etcd-v\S+", archive.name, command).replace("~/.ssh/", "").split()
        subprocess.run(
            ("unshare", "--net", sys.executable, "-m", *arguments), cwd=folder, check=True
        )

    create_key(folder / "id_ed25519")
    run(init)
    spec = yaml.safe_load((folder / "cluster.yaml").read_text())
    spec["install"]["release"]["url"] = format_url(ADDRESSES["cp-1"])
    spec["clients"].append({"name": "stolen"})
    spec["ssh"]["user"] = "root"  # these machines lack the default user of a cloud image
    (folder / "cluster.yaml").write_text(yaml.safe_dump(spec))
    run(build)


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    require_namespaces(ETCD)
    find_kubernetes()
    folder = tmp_path_factory.mktemp("site")
    build_seeds(folder)
    with ExitStack() as closing:
        closing.callback(shutil.rmtree, folder / "lab", ignore_errors=True)
        cluster = NamespaceCluster(
            folder / "out/kube", ETCD, folder / "lab", closing, machine=Booted
        )
        kubernetes = Installation(cluster, folder, closing, ADDRESSES)
        cluster.form()
        kubernetes.install("editor", EDITOR)
        kubernetes.add_machine("cp-1")
        [block] = read_blocks("Start Kubernetes")
        (folder / "kubeadm.log").write_text(kubernetes.play(block))
        yield kubernetes


def restart_api_server(kubernetes: Installation) -> None:
    kubernetes.play(*read_blocks("Restart the API server"))
    kubernetes.machines["cp-1"].wait_until_ready()


def test_kubeadm_accepts_the_cluster(kubernetes):
    """Its other checks fail here, because the machine has no container runtime."""
    command = "kubeadm init phase preflight --config /etc/kubernetes/kubeadm.yaml --v=1"
    report = kubernetes.machines["cp-1"].try_typing(command).stderr
    assert not_prose("validating the external etcd version") in report
    assert not re.search(r"ERROR ExternalEtcd|ERROR \w*Certificates", report), report
    assert kubernetes.machines["cp-1"].type("kubectl get nodes --output=name") == "node/cp-1\n"


def test_rolling_restart(kubernetes):
    before = [member.etcd for member in kubernetes.cluster.members]
    with kubernetes.losing_nothing():
        kubernetes.type("imagegen apply cluster.yaml --ssh --restart")
    assert all(
        member.etcd not in ([], old)
        for member, old in zip(kubernetes.cluster.members, before, strict=True)
    )


def test_power_cut_and_replacement(kubernetes):
    lost = kubernetes.cluster.members[0]
    with kubernetes.losing_nothing():
        lost.cut_power()
        kubernetes.boot_member(
            f"imagegen member replace cluster.yaml {lost.name} --wait 10m", lost.name
        )


def test_replacement_of_the_ca(kubernetes):
    first, second, third = read_blocks("Replace the CA")
    with kubernetes.losing_nothing(restarts=True):
        assert "copy ca.crt, and restart the API server" in kubernetes.play(first)
        restart_api_server(kubernetes)
    with kubernetes.losing_nothing():
        assert "copy apiserver-etcd-client.crt and its key" in kubernetes.play(second)
        assert "client-ca: replaced" in kubernetes.play(third)


def test_restored_snapshot(kubernetes):
    """The watch drops the objects that the restore has removed, and reports all later ones."""
    restore, *_ = (
        ("$", line) for line in list_shell_lines(read_section("restore", "Restore the data"))
    )
    save = ("$", "imagegen snapshot save cluster.yaml demo.db")
    process = kubernetes.machines["cp-1"].api_server
    with kubernetes.loaded() as load:
        saved = set(load.acknowledged)
        kubernetes.play([save])
        kubernetes.wait_for_writes(load, 50)
        removed = load.acknowledged[-1]
        kubernetes.play([restore])
        earlier = set(load.acknowledged)
        kubernetes.wait_for_writes(load)
        kubernetes.check_writes(load, saved | set(load.acknowledged) - earlier)
        assert removed not in load.watched
    assert kubernetes.machines["cp-1"].api_server == process


@pytest.mark.full
def test_renewal_and_revocation(kubernetes):
    """The API server uses its new certificate without a restart: the old one is revoked."""
    certificate = "out/kube/client/kubeadm/apiserver-etcd-client.crt"
    kubernetes.type(f"cp {certificate} old.crt")
    with kubernetes.losing_nothing():
        kubernetes.play(*read_blocks("Renew certificates"))
        kubernetes.type(
            "imagegen certs revoke cluster.yaml --certificate old.crt --client stolen --ssh"
        )
    assert "unapplied" not in list_kinds(kubernetes.type("imagegen build cluster.yaml --force"))


@pytest.mark.full
def test_upgrades(kubernetes):
    via, _ = real_archive(kubernetes.folder, "3.6")
    archive, version = real_archive(kubernetes.folder, "3.7")
    kubernetes.offer_release(archive)
    with kubernetes.losing_nothing():
        kubernetes.type(f"imagegen upgrade cluster.yaml --via {via.name} --ssh")
    assert {member.ask("/version")["etcdserver"] for member in kubernetes.cluster.members} == {
        version
    }
    kubernetes.type("imagegen build cluster.yaml --force")


@pytest.mark.full
def test_restore_without_a_raised_revision(kubernetes):
    """The page says that the API server then needs a restart; so the checks above can fail."""
    with kubernetes.loaded() as load:
        kubernetes.type("imagegen snapshot save cluster.yaml plain.db")
        kubernetes.wait_for_writes(load, 200)
        kubernetes.type("imagegen snapshot restore cluster.yaml plain.db --bump-revision 0 --ssh")
        earlier = set(load.acknowledged)
        kubernetes.wait_for_writes(load)
        later = set(load.acknowledged) - earlier
        kubernetes.wait_for_writes(load)
        assert later - load.watched
    restart_api_server(kubernetes)
    with kubernetes.loaded() as load:
        kubernetes.check_writes(load, later)


@pytest.mark.full
def test_authentication(kubernetes):
    """Follow docs/authentication.md."""
    clients = [{"name": "kube-apiserver", "for": "kube-apiserver"}, {"name": "stolen"}]
    kubernetes.edit_spec(authentication=True, clients=clients)
    with kubernetes.losing_nothing():
        kubernetes.type("imagegen build cluster.yaml --force")
        kubernetes.type("imagegen apply cluster.yaml --ssh")
        kubernetes.type("imagegen auth apply cluster.yaml --yes")
    assert not_prose("Authentication Status: true") in kubernetes.cluster.etcdctl("auth", "status")


@pytest.mark.full
def test_second_control_plane_machine(kubernetes):
    """Upload the certificates again, because the CA has changed since `kubeadm init`."""
    first, second = kubernetes.machines["cp-1"], kubernetes.add_machine("cp-2")
    printed = (kubernetes.folder / "kubeadm.log").read_text()
    names = {"TOKEN": "token", "HASH": "discovery-token-ca-cert-hash", "KEY": "certificate-key"}
    values = {word: re.findall(rf"--{name} (\S+)", printed)[0] for word, name in names.items()}
    upload = "kubeadm init phase upload-certs --upload-certs --config /etc/kubernetes/kubeadm.yaml"
    values |= {"KEY": first.type(upload).split()[-1], "ENDPOINT": "cp-1:6443"}
    with kubernetes.losing_nothing():
        kubernetes.play(*read_blocks("Add a control-plane machine"), values)
        second.wait_until_ready()
    second.type(f"kubectl --server=https://{second.address}:6443 create configmap from-cp-2")
    assert "from-cp-2" in kubernetes.list_stored_objects()
