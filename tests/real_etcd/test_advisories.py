"""Reproduce with real etcd what imagegen.etcd.advisories reports."""

import re
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from imagegen.etcd.advisories import CRL_IGNORED
from imagegen.etcd.versions import Version
from tests.conftest import EXAMPLES, require_program
from tests.harness.namespaces.cluster import NamespaceCluster, formed_from, require_namespaces
from tests.harness.namespaces.machine import Member, Pair
from tests.helpers.command import Run
from tests.real_etcd.specs import CLIENTS

pytestmark = pytest.mark.etcd

_MODULES = (Path(__file__).parent / "upstream/3.5/go.mod").read_text()
#: The tests use the full version for upstream's 3.5.
UPSTREAM_3_5 = re.findall(r"go\.etcd\.io/etcd/server/v3 v(\S+)", _MODULES)[0]
HTTP_PORT = 2378


@pytest.mark.parametrize("etcd", ["3.5", UPSTREAM_3_5, "3.6", "3.7"])
def test_a_grpc_port_that_may_ignore_the_crl(etcd, tmp_path):
    """Check GHSA-3wh4-j44w-pg92: a member that starts with a CRL may ignore it."""
    require_namespaces(etcd)
    program = require_program(f"etcd-{etcd}")
    output = subprocess.run([program, "--version"], capture_output=True, text=True, check=True)
    version = output.stdout.split()[2]
    folder = tmp_path / "build"
    folder.mkdir()
    (folder / "c.yaml").write_text(
        (EXAMPLES / "smallest.yaml").read_text()
        + CLIENTS
        + f'etcd:\n  version: "{version}"\n  settings:\n'
        + f'    {CRL_IGNORED.setting}: "https://0.0.0.0:{HTTP_PORT}"\n'
    )
    assert Run("build", "c.yaml", cwd=folder).status == 0
    revoked, reader = tmp_path / "client/backup", tmp_path / "client/reader"
    (folder / "out/small/client").rename(revoked.parent)
    revocation = Run("certs", "revoke", "c.yaml", "--client", "backup", cwd=folder)
    assert revocation.status == 0, revocation.err
    assert Run("build", "c.yaml", "--force", cwd=folder).status == 0
    with formed_from(folder / "out/small", etcd, tmp_path / "lab") as cluster:
        assert cluster.accepts(str(reader))
        assert asks_for_health(cluster, reader)
        assert not asks_for_health(cluster, revoked)
        ignored = Version.parse(version) < Version(3, 5, 32)
        assert cluster.accepts(str(revoked)) is ignored
        assert (CRL_IGNORED.name in revocation.out + revocation.err) is ignored


def asks_for_health(cluster: NamespaceCluster, credential: Path) -> bool:
    """Tell whether a member answers a client at its HTTP port."""
    member: Member = cluster.members[0]
    pair: Pair = (f"{credential}.pem", f"{credential}-key.pem")
    url = f"https://{urlsplit(member.client_url).hostname}:{HTTP_PORT}/health"
    answer = member.curl(url, ca=member.settings["ETCD_TRUSTED_CA_FILE"], credential=pair)
    return '"health":"true"' in answer.stdout
