"""Write rejected connections into the journal of a simulated member."""

import json
import time

EXPIRED = "tls: failed to verify certificate: x509: certificate has expired or is not yet valid"
NO_CERTIFICATE = "tls: client didn't provide a certificate"
REVOKED = "transport: certificate serial 5de8 revoked"


def format_rejection(address: str, error: str, server_name: str = "") -> str:
    fields = {"remote-addr": f"{address}:4000", "server-name": server_name, "error": error}
    return json.dumps({"msg": "rejected connection on client endpoint", **fields})


def write_journal(machine, *lines: str, age: int = 0) -> None:
    prefix = f"{time.time() - age:.6f} {machine.server.name} etcd[7]: "
    text = "".join(f"{prefix}{line}\n" for line in ("started", *lines))
    machine.write("/journal", text.encode(errors="surrogateescape"))
