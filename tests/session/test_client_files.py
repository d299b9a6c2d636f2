"""`build --for`: files with which kubeadm and Patroni connect to the cluster."""

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from cryptography import x509

from tests.conftest import EXAMPLES, require_program
from tests.fixtures.older import CLUSTER, NOW, put_in_place
from tests.helpers.command import KEY, Run, edit, tree

SPEC = "icc-etcd.yaml"
CLIENT = Path("out/icc-etcd/client")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    return tmp_path


def build(folder: Path, *flags: str) -> Run:
    run = Run("build", SPEC, *flags, cwd=folder)
    assert run.status == 0, run.err
    assert KEY not in run.out + run.err
    return run


def read_settings(folder: Path, software: str) -> dict[str, Any]:
    text = (folder / CLIENT / software / f"{software}.yaml").read_text()
    loaded: dict[str, Any] = yaml.safe_load(text)
    return loaded


def read_common_name(path: Path) -> str:
    certificate = x509.load_pem_x509_certificate(path.read_bytes())
    [name] = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    return str(name.value)


def test_a_cluster_without_a_client_certificate(tmp_path):
    """If the operator supplies all other certificates, no text refers to missing files."""
    put_in_place("0.1.0", "shared", tmp_path)
    run = Run("build", "cluster.yaml", "--force", "--now", NOW, cwd=tmp_path)
    assert run.status == 0, run.err
    settings = (tmp_path / "out" / CLUSTER / "client/etcdctl.env").read_text()
    assert "no client certificate" in settings
    assert "client.pem" not in settings
    assert "etcdctl member list" not in run.out


def validate_with_kubeadm(path: Path) -> subprocess.CompletedProcess[str]:
    """Run kubeadm's check on a copy with a version, or kubeadm would ask a server for one."""
    copy = path.with_name("validated.yaml")
    copy.write_text(f"{path.read_text()}\nkubernetesVersion: v1.38.0\n")
    command = (require_program("kubeadm"), "config", "validate", "--config", copy)
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.programs
def test_kubeadm_accepts_its_configuration(folder):
    """kubeadm's own check rejects unknown keys and versions."""
    build(folder, "--for", "kubeadm")
    path = folder / CLIENT / "kubeadm" / "kubeadm.yaml"
    validated = validate_with_kubeadm(path)
    assert validated.returncode == 0, validated.stderr
    external = read_settings(folder, "kubeadm")["etcd"]["external"]
    assert external["endpoints"] == [f"https://10.240.0.1{n}:2379" for n in range(1, 6)]
    broken = folder / "broken.yaml"
    broken.write_text(path.read_text().replace("certFile:", "certificate:"))
    assert validate_with_kubeadm(broken).returncode != 0


@pytest.mark.slow
def test_each_program_has_its_own_certificate(folder):
    """It stays the same once the spec lists the program's client."""
    build(folder, "--for", "kubeadm", "--for", "patroni")
    kubeadm = folder / CLIENT / "kubeadm" / "apiserver-etcd-client.crt"
    first = kubeadm.read_text()
    with (folder / SPEC).open("a") as spec:
        spec.write("clients: [{name: kube-apiserver}, {name: patroni, for: patroni}]\n")
    build(folder, "--force")  # the option need not be repeated, because the folders exist
    assert kubeadm.read_text() == first
    assert read_common_name(kubeadm) == "kube-apiserver"
    patroni = folder / CLIENT / "patroni" / "client.pem"
    assert patroni.read_text() == (folder / CLIENT / "patroni.pem").read_text()
    keys = [path for path in (folder / CLIENT).rglob("*key*") if path.is_file()]
    assert {path.stat().st_mode & 0o777 for path in keys} == {0o600}


@pytest.mark.programs
def test_kubeadm_reads_the_version_over_http(folder):
    """If the client port serves no HTTP, kubeadm gets the URLs that do."""
    build(folder, "--for", "kubeadm")
    assert "httpEndpoints" not in read_settings(folder, "kubeadm")["etcd"]["external"]
    setting = "{ETCD_LISTEN_CLIENT_HTTP_URLS: 'https://0.0.0.0:2382'}"
    edit(folder / SPEC, "network:", f"etcd: {{settings: {setting}}}\nnetwork:")
    edit(folder / SPEC, "cluster:", "distribution: debian-13\ncluster:")
    build(folder, "--force")
    external = read_settings(folder, "kubeadm")["etcd"]["external"]
    assert external["endpoints"] == [f"https://10.240.0.1{n}:2379" for n in range(1, 6)]
    assert external["httpEndpoints"] == [f"https://10.240.0.1{n}:2382" for n in range(1, 6)]
    validated = validate_with_kubeadm(folder / CLIENT / "kubeadm" / "kubeadm.yaml")
    assert validated.returncode == 0, validated.stderr


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ("etcd: {version: '3.6.16'}\ninstall: {mode: preinstalled}", None),
        ("install: {mode: preinstalled, minimum_version: '3.6'}", None),
        ("install: {mode: preinstalled}", "does not specify"),
        ("distribution: debian-13\ninstall: {mode: preinstalled}", "does not specify"),
        ("etcd: {version: '3.5.16'}\ninstall: {mode: preinstalled}", "members run 3.5.16"),
        ("distribution: debian-13", "members run 3.5.16"),
    ],
)
def test_etcd_versions_that_kubeadm_rejects(folder, settings, reason):
    """The warning depends on the version that members run, and says if it is unknown."""
    edit(folder / SPEC, "network:", f"{settings}\nnetwork:")
    stderr = build(folder, "--for", "kubeadm").err
    assert ("kubeadm init" in stderr) is (reason is not None)
    assert reason is None or reason in stderr
    assert reason is None or "1.33.6 and 1.34.2, `kubeadm init` requires etcd 3.5.24" in stderr


UNUSABLE = {
    "no gateway": "ETCD_ENABLE_GRPC_GATEWAY: 'false'",
    "HTTP on loopback only": "ETCD_LISTEN_CLIENT_HTTP_URLS: 'https://127.0.0.1:2382'",
}


@pytest.mark.parametrize("name", UNUSABLE)
def test_settings_that_a_program_cannot_use(folder, name):
    """Both programs need HTTP; only Patroni needs etcd's gateway."""
    edit(folder / SPEC, "network:", f"etcd: {{settings: {{{UNUSABLE[name]}}}}}\nnetwork:")
    edit(folder / SPEC, "cluster:", "distribution: debian-13\ncluster:")
    needs_gateway_only = name == "no gateway"
    build(folder, *(("--for", "kubeadm") if needs_gateway_only else ()))
    before = tree(folder)
    for program in ("patroni",) if needs_gateway_only else ("patroni", "kubeadm"):
        run = Run("build", SPEC, "--for", program, cwd=folder)
        assert run.status == 1
        assert UNUSABLE[name].partition(":")[0] in run.err
        assert tree(folder) == before
