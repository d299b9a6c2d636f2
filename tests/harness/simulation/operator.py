"""Commands and checks that the tests of an operator's repairs share."""

import re
import shlex

from cryptography import x509

from imagegen.pki.model import Credential, Pki
from imagegen.pki.pem import parse_certificates
from imagegen.store.store import Store
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import append, tree, tree_without_proof
from tests.helpers.kinds import list_kinds

SSH = ("--ssh", "--yes")
APPLY, BUILD = ("apply", "cluster.yaml"), ("build", "cluster.yaml", "--force")
RENEW, STATUS = ("certs", "renew", "cluster.yaml"), ("status", "cluster.yaml")
REVOKE = ("certs", "revoke", "cluster.yaml", "--client", "app")
CATCH_UP = ("store", "catch-up", "cluster.yaml", *SSH)
DIFF = ("diff", "cluster.yaml", "--ssh", "--exit-code")
QUOTA = "etcd: {quota: 4GiB}\n"


def add_backups(operator: SimulatedCluster, client: str = "app") -> None:
    (operator.folder / "word").write_text("a password")
    section = f"{{repository: 'rest:http://b/', password_file: word, client: {client}}}"
    append(operator.path, f"backup: {section}\n")


def read_pki(operator: SimulatedCluster) -> Pki:
    return Store(operator.pki, "made").load_existing().pki


def read_certificate(credential: Credential) -> x509.Certificate:
    return parse_certificates(credential.certificate_pem)[0]


def is_accepted(operator: SimulatedCluster, credential: Credential) -> bool:
    """Tell whether any member accepts a client."""
    return any(server.accepts(read_certificate(credential), "") for server in operator.etcd.servers)


def refuse(operator: SimulatedCluster, *command: str, kind: str = "") -> str:
    """Run a command that must change neither the store nor a member, and return its output."""
    servers = operator.etcd.servers

    def look() -> list[object]:
        store = tree_without_proof(operator.pki)
        return [store, *((tree(server.disk), server.starts) for server in servers)]

    before = look()
    output = operator.imagegen(*command, status=1)
    assert look() == before
    assert not kind or kind in list_kinds(output), output
    return output


def run_printed(operator: SimulatedCluster, output: str, beginning: str) -> None:
    """Run the last command in backquotes that begins with these words."""
    command = re.findall(f"`imagegen ({beginning}[^`]*)`", output)[-1]
    operator.imagegen(*shlex.split(command.replace("SPEC", "cluster.yaml")))
