"""Choose the hint for a certificate that must be renewed. imagegen cannot sign imported ones."""

from datetime import datetime

from imagegen.base.timestamps import SOON
from imagegen.pki.model import Pki, Role
from imagegen.session.expected import ExpectedCluster
from imagegen.specification.model import Spec
from imagegen.store.store import parse_stored_certificate

_IMPORT = (
    "Get a renewed {subject} from its issuer, and replace the file that `pki.imports` names. Then"
    " run: imagegen certs renew SPEC"
)
IMPORT_CERTIFICATE = _IMPORT.format(subject="certificate")
IMPORT_CA = _IMPORT.format(subject="CA certificate with the same key")


def is_member_imported(spec: Spec, name: str) -> bool:
    """Tell whether a member's certificates come from `pki.imports`."""
    imports = spec.pki.imports
    return bool(imports and (imports.shared or name in imports.members))


def is_ca_imported(spec: Spec, pki: Pki, name: str) -> bool:
    """Tell whether the store's CA with this name comes from `pki.imports`."""
    if not (imports := spec.pki.imports):
        return False
    if name == pki.ca.name:
        return bool(imports.ca or imports.ca_certificate)
    return bool(imports.peer_ca or imports.peer_ca_certificate)


def suggest_importing_ca(expected: ExpectedCluster, role: Role, at: datetime) -> str:
    """Return the hint if the CA for this role is imported and expires soon; else an empty text."""
    pki = expected.stored.pki
    authority = pki.get_authority_of(role)
    if not is_ca_imported(expected.cluster.spec, pki, authority.name):
        return ""
    certificates = parse_stored_certificate(authority.certificate_pem)
    return IMPORT_CA if any(item.not_valid_after_utc - at < SOON for item in certificates) else ""
