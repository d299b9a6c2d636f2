"""Record the stamps of a cluster's changes, in ``stamps.json`` of the store.

Each change to what the members should have gets an ID, its stamp. Seeds and scripts leave it on the
member. A member with a stamp that is not in this history was changed by another copy of the store.

A stamp is derived from the store's random ID, the previous stamp and the change. So two copies that
make the same change get the same stamp, as does a CI job that repeats one without saving the store.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace

from imagegen.base.values import frozen
from imagegen.pki.model import Role
from imagegen.pki.pem import encode_certificates
from imagegen.pki.revocations import OwnedCertificate
from imagegen.store.received import compute_digest
from imagegen.store.store import parse_stored_certificate

#: Hexadecimal digits in a stamp. User-data with a tight limit has little room for more.
STAMP_LENGTH = 12


@frozen
class Stamp:
    """One change."""

    id: str
    #: For each member that it concerns, the digest of what the member should have afterwards. It is
    #: empty if the change was made by another copy of the store.
    members: Mapping[str, str]


@frozen
class ForeignCertificate:
    """A certificate that another copy of the store has signed."""

    role: Role
    owner: str
    pem: str


@frozen
class StampHistory:
    """The content of ``stamps.json``, the oldest change first."""

    stamps: tuple[Stamp, ...]
    #: The serial numbers of members' certificates that another copy of the store has signed.
    foreign_serials: tuple[int, ...] = ()
    #: These certificates with their owners, as far as they are known.
    foreign_certificates: tuple[ForeignCertificate, ...] = ()
    #: Whether this store has caught up with a lost copy, so that it may lack certificates.
    caught_up: bool = False
    #: The digest of the spec's SSH keys. Empty if there is none yet: learning it is not a change.
    ssh_keys: str = ""

    def list_certificates(self) -> list[OwnedCertificate]:
        """Return the certificates that were taken over from another copy."""
        return [
            (item.role, item.owner, certificate)
            for item in self.foreign_certificates
            for certificate in parse_stored_certificate(item.pem)
        ]

    def list_ids(self, name: str) -> tuple[str, ...]:
        """Return the stamps that a member may have, the newest last."""
        return tuple(stamp.id for stamp in self.stamps if name in stamp.members)

    def lacks(self, name: str, stamp_id: str) -> bool:
        """Tell whether a member's stamp is unknown. A member may have none yet."""
        return bool(stamp_id) and stamp_id not in self.list_ids(name)

    def advance(self, store_id: str, wanted: Mapping[str, str], ssh_keys: str) -> StampHistory:
        """Return the history with a new stamp for the members that should have something else."""
        latest = {name: digest for stamp in self.stamps for name, digest in stamp.members.items()}
        changed = {name: digest for name, digest in wanted.items() if latest.get(name) != digest}
        new_keys = []
        if self.ssh_keys not in ("", ssh_keys):
            changed, new_keys = dict(wanted), [ssh_keys]
        if not changed:
            return replace(self, ssh_keys=ssh_keys)
        previous = self.stamps[-1].id if self.stamps else ""
        origin = json.dumps([store_id, previous, changed, *new_keys], sort_keys=True)
        stamp = Stamp(id=compute_digest(origin.encode())[:STAMP_LENGTH], members=changed)
        return replace(self, stamps=(*self.stamps, stamp), ssh_keys=ssh_keys)

    def take_over(
        self, found: Mapping[str, str], certificates: Sequence[OwnedCertificate]
    ) -> StampHistory:
        """Return the history with the stamps that were found, by member, and these certificates."""
        new = (
            Stamp(id=stamp_id, members={name: ""})
            for name, stamp_id in found.items()
            if self.lacks(name, stamp_id)
        )
        serials = (certificate.serial_number for _, _, certificate in certificates)
        foreign = (
            ForeignCertificate(role=role, owner=owner, pem=encode_certificates([certificate]))
            for role, owner, certificate in certificates
        )
        return replace(
            self,
            stamps=(*self.stamps, *new),
            foreign_serials=(*self.foreign_serials, *serials),
            foreign_certificates=(*self.foreign_certificates, *foreign),
            caught_up=True,
        )
