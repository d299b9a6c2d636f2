"""Keep the clients' CRL in etcd while a member lacks it: see `on_member.common.shared_crl`."""

import base64
from collections.abc import Iterable
from contextlib import suppress

from cryptography import x509

from imagegen.base.problems import ImagegenError
from imagegen.client import messages
from imagegen.client.client import Caller, MemberClient
from imagegen.client.errors import RefusedError
from imagegen.on_member.common.shared_crl import CRL_KEY_PREFIX, CRL_LEASE, find_crls
from imagegen.operations.drift.reports import MemberReports
from imagegen.pki.pem import convert_crl_to_der, parse_certificates
from imagegen.pki.revocations import read_signed_revocations
from imagegen.session.session import Session

#: The longest lifetime that etcd gives to a lease.
_SECONDS = 9_000_000_000


def share_crl(caller: Caller, urls: Iterable[str], crl_pem: str) -> bool:
    """Write the CRL through one of these members. Return False if none can commit it."""
    key = CRL_KEY_PREFIX + base64.b64encode(convert_crl_to_der(crl_pem)) + b";"
    for url in urls:
        with suppress(ImagegenError), caller.connect(url) as etcd:
            with suppress(RefusedError):  # an earlier revocation has left the lease
                grant = messages.LeaseGrant(seconds=_SECONDS, lease=CRL_LEASE)
                etcd.call(messages.LEASE_GRANT, grant)
            etcd.call(messages.PUT, messages.PutRequest(key=key, lease=CRL_LEASE))
            return True
    return False


def delete_shared_crl(session: Session, reports: MemberReports, caller: Caller) -> None:
    """Delete the keys if all members have their revocations. Otherwise a later change does that.

    The members are compared with the keys, because this copy of the store may be older than both.
    """
    cluster, pki = session.cluster, session.stored.pki
    states = [reports.states.get(member.name) for member in cluster.members]
    crls = [state and state.read_crl(cluster.crl_path) for state in states]
    if not (pki.client and cluster.members and all(states)):
        return
    with suppress(ImagegenError), caller.connect(cluster.members[0].client_url) as etcd:
        if not (shared := _read_shared_crls(etcd)):
            return
        wanted = read_signed_revocations(shared, parse_certificates(pki.ca.certificate_pem))
        if all(wanted.keys() <= {entry.serial_number for entry in crl or ()} for crl in crls):
            etcd.call(messages.LEASE_REVOKE, messages.Lease(lease=CRL_LEASE))


def _read_shared_crls(etcd: MemberClient) -> list[x509.CertificateRevocationList | None]:
    """Return the CRL of each key, or None for a damaged one."""
    crls: list[x509.CertificateRevocationList | None] = []
    for item in etcd.read_prefix(CRL_KEY_PREFIX, keys_only=True):
        try:
            crls.append(x509.load_der_x509_crl(b"".join(find_crls(item.key))))
        except ValueError:
            crls.append(None)
    return crls
