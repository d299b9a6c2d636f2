"""A spec with its store and output, and checks that an interrupted command has left them whole."""

from dataclasses import replace
from pathlib import Path

from imagegen.builder.build import build_cluster
from imagegen.pki.certificate_checks import check_authority, check_credential
from imagegen.pki.model import Leaf, Role
from imagegen.pki.pem import parse_certificates, parse_private_key
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.store.store import Store, StoreContents
from tests.conftest import NOW

SPEC = """\
cluster: c
members: [{name: a, address: 10.0.0.1}]
clients: [{name: backup}]
pki: {layout: lab}
"""


CHANGED = SPEC.replace("10.0.0.1}", "10.0.0.1, dns_names: [a.example.org]}")


class Workspace:
    """A directory with a spec, a store and build output."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.spec = directory / "c.yaml"
        self.store = Store(directory / "pki", "c")
        self.options = Options(
            now=NOW, output=directory / "out", pki=directory / "pki", targets=("nocloud-iso",)
        )

    def build(self, **options: bool) -> None:
        build_cluster(load_spec(self.spec, now=NOW), replace(self.options, **options))

    @property
    def stored(self) -> StoreContents | None:
        return self.store.load()

    def keys(self) -> set[str]:
        """Return the private keys of all generations, including incomplete ones."""
        return {path.read_text() for path in self.store.path.rglob("*-key.pem") if path.is_file()}

    def files(self) -> dict[str, bytes]:
        paths = [path for path in self.options.output.rglob("*") if path.is_file()]
        return {str(p.relative_to(self.options.output)): p.read_bytes() for p in paths}


def assert_whole(stored: StoreContents) -> None:
    """Check that every key matches its certificate, and that its CA has signed it."""
    pki = stored.pki
    for authority in {pki.ca, pki.peer_ca}:
        key = parse_private_key(authority.key_pem or "")
        certificates = parse_certificates(authority.certificate_pem)
        assert not check_authority(certificates[:1], (), key=key, now=NOW)
    leaves = [(name, Role.MEMBER, member.server) for name, member in pki.members.items()]
    leaves += [(name, Role.CLIENT, credential) for name, credential in pki.clients.items()]
    for owner, role, credential in leaves:
        leaf = Leaf(owner=owner, role=role, common_name="", days=0)
        assert not check_credential(credential, leaf, ca_pem=pki.ca.certificate_pem, now=NOW)


def assert_tidy(workspace: Workspace) -> None:
    """Check that there are no incomplete files."""
    assert {path.name for path in workspace.directory.rglob(".*")} <= {".lock", ".gitignore"}
