"""Follow "A CA that strict clients reject" in docs/authorities.md with real Patroni."""

import re
import shutil
import subprocess

import pytest

from tests.docs.pages import list_shell_lines, read_section
from tests.harness.namespaces.cluster import booted
from tests.harness.namespaces.sshd import Ssh
from tests.harness.waiting import eventually
from tests.helpers.releases import real_archive
from tests.real_etcd.patroni import PatroniNode
from tests.real_etcd.specs import spec_with

pytestmark = [pytest.mark.etcd, pytest.mark.full]

#: OpenSSL's default extensions do not include a key usage.
CREATE = (
    "umask 077; openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=site"
    " -keyout my-ca-key.pem -out my-ca.pem"
)
IMPORT = "pki: {imports: {ca: {certificate: my-ca.pem, key: my-ca-key.pem}}}\n"


def test_patroni_connects_once_the_ca_is_reissued(tmp_path):
    subprocess.run(("sh", "-ec", CREATE), cwd=tmp_path, check=True)
    archive, _ = real_archive(tmp_path, "3.7")
    spec = spec_with(archive).replace("cluster: small", "cluster: demo")
    with booted(
        f"{spec}clients: [{{name: patroni}}]\n{IMPORT}", "3.7", tmp_path, tmp_path
    ) as cluster:
        warning = cluster.imagegen("build", "cluster.yaml", "--for", "patroni")
        with PatroniNode(cluster, 1) as node:
            node.start()
            log = node.folder / "patroni.log"
            eventually(lambda: log.exists() and "key usage" in log.read_text(), "it is rejected")
        shutil.rmtree(node.folder)

        [reissue] = re.findall(r"same key, run: (.*)", warning)
        subprocess.run(("sh", "-ec", reissue), cwd=tmp_path, check=True)
        ssh = Ssh(cluster, tmp_path / "ssh")
        for line in list_shell_lines(
            read_section("authorities", "A CA that strict clients reject")
        ):
            match line.split():
                case "imagegen", *arguments, "--ssh":
                    ssh.imagegen(*arguments, cwd=tmp_path)
                case "imagegen", *arguments:
                    cluster.imagegen(*arguments)
                case command:
                    subprocess.run(command, cwd=tmp_path, check=True)
        with PatroniNode(cluster, 1) as node:
            node.start()
            node.wait_for("primary")
