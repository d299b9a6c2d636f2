"""Run programs that store data in etcd, with their files from `build --for`."""

import json
import sys
from pathlib import Path

import pytest

from tests.conftest import EXAMPLES, require_program
from tests.harness.namespaces.cluster import formed
from tests.harness.versions import VERSIONS
from tests.helpers.quotations import not_prose

pytestmark = pytest.mark.etcd

SMALLEST = (EXAMPLES / "smallest.yaml").read_text()

#: Files that kubeadm needs before it checks etcd.
CONTROL_PLANE = """\
kubernetesVersion: v1.38.0
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.240.0.50}
"""


def test_kubeadm_refuses_the_etcd_that_a_build_warns_of(etcd, tmp_path):
    """Compare with kubeadm's own preflight checks, which read each member's version."""
    kubeadm = require_program("kubeadm")
    with formed(SMALLEST, etcd, tmp_path) as cluster:
        built = cluster.try_imagegen("build", "cluster.yaml", "--for", "kubeadm")
        assert built.returncode == 0, built.stderr
        folder = cluster.client / "kubeadm"
        settings = (folder / "kubeadm.yaml").read_text()
        for there in ("/etc/kubernetes/pki/etcd/", "/etc/kubernetes/pki/"):
            settings = settings.replace(there, f"{folder}/")
        (tmp_path / "kubeadm.yaml").write_text(settings + CONTROL_PLANE)
        done = cluster.operator.run(
            *("env", f"KUBEADM_INIT_DRYRUN_DIR={tmp_path}", kubeadm, "init", "phase", "preflight"),
            *(
                "--dry-run",
                "--ignore-preflight-errors=all",
                "--config",
                str(tmp_path / "kubeadm.yaml"),
            ),
        )
    assert done.returncode == 0, done.stderr
    messages = [line for line in done.stderr.splitlines() if "ExternalEtcdVersion" in line]
    assert all(not_prose("only supports external etcd version >=") in line for line in messages), (
        messages
    )
    assert bool(messages) == ("kubeadm init" in built.stderr), done.stderr + built.stderr


#: Patroni's own etcd client: it finds the members and tries to become the leader.
RACE = """
import json, sys, yaml
from patroni.dcs import get_dcs
own = yaml.safe_load(open("patroni.yaml"))
for name in ("cacert", "cert", "key"):
    own["etcd3"][name] = own["etcd3"][name].removeprefix("/etc/patroni/etcd/")
times = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}
dcs = get_dcs({"scope": "demo", "name": "one", **times, **own})
assert dcs.initialize(create_new=True, sysid="7")
assert dcs.attempt_to_acquire_leader()
print(json.dumps([dcs.get_cluster().initialize, dcs.get_cluster().leader.name]))
"""


def race(spec: str, etcd: str, folder: Path) -> None:
    """Let Patroni initialize a cluster and become its leader."""
    pytest.importorskip("patroni")
    with formed(spec, etcd, folder) as cluster:
        built = cluster.try_imagegen("build", "cluster.yaml", "--for", "patroni")
        assert built.returncode == 0, built.stderr
        command = ("env", "--chdir", str(cluster.client / "patroni"))
        done = cluster.operator.run(*command, sys.executable, "-c", RACE)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout) == ["7", "one"]


def test_patroni(etcd, tmp_path):
    race(SMALLEST, etcd, tmp_path)


@pytest.mark.parametrize("etcd", [version for version in VERSIONS if version != "3.4"])
def test_patroni_with_a_separate_http_port(etcd, tmp_path):
    """Use the configured port, because the members' own list contains the gRPC port."""
    port = "{ETCD_LISTEN_CLIENT_HTTP_URLS: 'https://0.0.0.0:2382'}"
    race(f"{SMALLEST}etcd: {{settings: {port}}}\n", etcd, tmp_path)
