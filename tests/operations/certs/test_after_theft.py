"""After a theft, the output leads to new CAs, and the steps for a supplied CA lock nobody out."""

import re
import shlex
import shutil
from datetime import UTC, datetime, timedelta

import pytest

from tests.docs.pages import list_shell_lines, read_section
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.fixtures import SETTINGS
from tests.harness.simulation.operator import DIFF, REVOKE, SSH, STATUS, is_accepted, read_pki
from tests.health.builders import SPEC
from tests.pki.chains import ca_true, key_usage, make
from tests.pki.company import END

IMPORTS = "pki: {imports: {ca: {certificate: ca.pem, key: ca-key.pem}}}\n"


def write_ca(folder, signing, *others):
    (folder / "ca.pem").write_text("".join(ca.pem for ca in (signing, *others)))
    (folder / "ca-key.pem").touch(mode=0o600)
    (folder / "ca-key.pem").write_text(signing.key_pem)


@pytest.mark.slow
def test_the_manual_replaces_a_supplied_ca(tmp_path):
    usage = key_usage("key_cert_sign", "crl_sign")
    old, new = (make(name, None, (ca_true(),), usage, begin=-365, end=END) for name in "ab")
    write_ca(tmp_path, old)
    built = datetime.now(UTC) - timedelta(days=1)
    cluster = SimulatedCluster(tmp_path, SPEC + SETTINGS + IMPORTS, now=built).install_seeds()
    cluster.imagegen(*REVOKE, *SSH)  # the members have CRLs, as after a theft
    cluster.imagegen("build", "cluster.yaml", "--refresh")
    shutil.rmtree(cluster.output / "members")
    first = handed_out = read_pki(cluster).clients["app"]
    steps = re.split(r"(?m)^\d\. ", read_section("authorities", "Replace your own CA"))[1:]
    for step, authorities in zip(steps, ((old, new), (new, old), (new,)), strict=True):
        write_ca(tmp_path, *authorities)
        for _imagegen, *arguments in map(shlex.split, list_shell_lines(step)):
            done = cluster.try_imagegen(*arguments, typed="y\n")
            assert done.returncode == 0, done.stdout + done.stderr
            assert is_accepted(cluster, handed_out)
        handed_out = read_pki(cluster).clients["app"]
        cluster.imagegen(*STATUS)
    cluster.imagegen(*DIFF)
    assert not is_accepted(cluster, first)
    assert (cluster.output / "client/ca.pem").read_text() == new.pem
    assert not (cluster.output / "members").exists()


def test_the_revocation_of_a_member_points_to_the_remaining_steps(simulated):
    simulated.imagegen("certs", "renew", "cluster.yaml", "--member", "b", "--new-keys", *SSH)
    output = simulated.imagegen("certs", "revoke", "cluster.yaml", "--member", "b", *SSH)
    assert "certificate-repair a-stolen-machine-or-seed" in " ".join(output.split())
