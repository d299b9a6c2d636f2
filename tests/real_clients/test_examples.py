"""Run the examples of docs/client-examples.md, and give imagegen's certificates to Java."""

import subprocess
import sys

import pytest

from tests.conftest import require_program
from tests.docs.pages import list_blocks, list_shell_lines, read_section
from tests.harness.namespaces.cluster import formed
from tests.harness.namespaces.machine import PATH, PATIENCE
from tests.harness.versions import MAIN_VERSIONS
from tests.helpers.command import Run
from tests.helpers.git import export
from tests.real_clients.applications import READERS, enter_network
from tests.real_etcd.recovery import format_spec

pytestmark = pytest.mark.applications

WITH_PASSWORD = "clients: [{name: app, password: true, grants: [{prefix: /app/, access: read}]}]\n"


def run_beside_files(cluster, *command: str) -> str:
    command = (*enter_network(cluster.operator), *command)
    return subprocess.check_output(
        command, cwd=cluster.client, env={"PATH": PATH}, text=True, timeout=PATIENCE
    )


def list_curl_lines() -> list[str]:
    return list(list_shell_lines(read_section("client-examples", "curl")))


@pytest.mark.parametrize("version", MAIN_VERSIONS)
def test_each_example_writes_and_reads(version, tmp_path):
    commands = [("sh", "-ec", "\n".join(list_curl_lines()))]
    for name, (interpreter, file) in READERS.items():
        [(_, source)] = list_blocks(read_section("client-examples", name.capitalize()))
        (tmp_path / file).write_text(source)
        commands.append((require_program(interpreter), str(tmp_path / file)))
    with formed(format_spec() + "clients: [{name: app}]\n", version, tmp_path) as cluster:
        for command in commands:
            assert run_beside_files(cluster, *command).endswith("hello\n")
            assert cluster.etcdctl("del", "/app/greeting") == "1"


def test_the_gateway_accepts_a_login(tmp_path):
    spec = f"{format_spec()}authentication: true\n{WITH_PASSWORD}"
    lines = (*list_curl_lines()[:2], *list_shell_lines(read_section("authentication", "Passwords")))
    with formed(spec, MAIN_VERSIONS[-1], tmp_path) as cluster:
        cluster.imagegen("auth", "apply")
        cluster.etcdctl("put", "/app/greeting", "hello")
        assert '"aGVsbG8="' in run_beside_files(cluster, "sh", "-ec", "\n".join(lines))


def is_readable_for_java(file) -> bool:
    command = (require_program("keytool"), "-printcert", "-file", file)
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_keytool_reads_each_kind_of_certificate(layout, tmp_path):
    spec = f"{format_spec()}pki: {{layout: {layout}}}\nclients: [{{name: app, password: true}}]\n"
    (tmp_path / "cluster.yaml").write_text(spec)
    assert Run("build", cwd=tmp_path).status == 0
    assert Run("certs", "rotate-ca", "--client", "--offline", cwd=tmp_path).status == 0
    files = [
        file
        for file in (tmp_path / "pki/demo/current").rglob("*.pem")
        if not file.name.endswith("-key.pem")
    ]
    assert {"app.pem", "client.pem", "rotation-ca.pem"} < {file.name for file in files}
    assert [file for file in files if not is_readable_for_java(file)] == []


def test_a_certificate_of_0_9_stays_until_its_renewal(tmp_path):
    (tmp_path / "cluster.yaml").write_text(format_spec() + "clients: [{name: app, password: true}]")
    old = {"PYTHONPATH": str(export("0.9.0", tmp_path))}
    subprocess.run((sys.executable, "-m", "imagegen", "build"), cwd=tmp_path, env=old, check=True)
    file = tmp_path / "pki/demo/clients/app.pem"
    before = file.read_text()
    assert Run("build", "--force", cwd=tmp_path).status == 0
    assert (file.read_text(), is_readable_for_java(file)) == (before, False)
    assert Run("certs", "renew", "--client=app", cwd=tmp_path).status == 0
    assert is_readable_for_java(file)
