"""Choose the hint for a certificate that must be renewed. imagegen cannot sign imported ones."""

from __future__ import annotations

from datetime import datetime

from imagegen.base.timestamps import SOON
from imagegen.live.expected import ExpectedCluster
from imagegen.pki.model import Role
from imagegen.specification.model import Spec
from imagegen.store.store import parse_stored_certificate

_IMPORT = (
    "Get a renewed {subject} from its issuer, and replace the file that `pki.imports` names. Then"
    " run: imagegen certs renew SPEC"
)
IMPORT_CERTIFICATE = _IMPORT.format(subject="certificate")


def is_member_imported(spec: Spec, name: str) -> bool:
    """Tell whether a member's certificates come from `pki.imports`."""
    imports = spec.pki.imports
    return bool(imports and (imports.shared or name in imports.members))


def suggest_importing_ca(known: ExpectedCluster, role: Role, at: datetime) -> str:
    """Return the hint if the CA for this role is imported and expires soon; else an empty text."""
    imports, pki = known.cluster.spec.pki.imports, known.stored.pki
    if not imports:
        return ""
    authority, file = pki.get_authority_of(role), imports.ca or imports.ca_certificate
    if authority.name != pki.ca.name:
        file = imports.peer_ca or imports.peer_ca_certificate
    certificates = parse_stored_certificate(authority.certificate_pem)
    if file and any(item.not_valid_after_utc - at < SOON for item in certificates):
        return _IMPORT.format(subject="CA certificate with the same key")
    return ""
