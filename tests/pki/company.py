"""A company's root CA, and an intermediate CA that it has signed for a cluster."""

from pathlib import Path
from typing import Any

from tests.pki.chains import ca_true, key_usage, make

#: Days after the tests' fixed date. openssl and etcd compare it with the real time.
END = 20 * 365


class Company:
    """The CAs. ``key`` is that of the intermediate."""

    def __init__(self, key: Any = None) -> None:
        usage = key_usage("key_cert_sign", "crl_sign")
        dates = {"begin": -365, "end": END}
        self.root = make("Company Root", None, (ca_true(),), usage, **dates)
        self.intermediate = make("etcd CA", self.root, (ca_true(0),), usage, key=key, **dates)
        self.chain_pem = self.intermediate.pem + self.root.pem

    def write(self, folder: Path) -> None:
        """Write ca.pem with the chain, and ca-key.pem."""
        folder.mkdir(exist_ok=True)
        (folder / "ca.pem").write_text(self.chain_pem)
        (folder / "ca-key.pem").touch(mode=0o600)
        (folder / "ca-key.pem").write_text(self.intermediate.key_pem)
