"""List the generations of a store, and return to an older generation.

To make this reversible, the old generation is copied to a new generation. Two things are not
reverted, because the running cluster does not revert them either: what it has reported about
itself, and which certificates are revoked.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from imagegen.base.paths import exists
from imagegen.base.problems import ImagegenError, Problem, Severity
from imagegen.base.timestamps import format_timestamp
from imagegen.base.values import frozen
from imagegen.etcd.ids import format_id
from imagegen.pki.model import Pki, Role
from imagegen.pki.passphrase import Passphrase
from imagegen.pki.pem import KEY_ENDING, name_certificate_file, parse_revoked_serials
from imagegen.pki.sign import update_crls
from imagegen.store import generation
from imagegen.store.generation import CLIENTS, CRL, MEMBERS, PEER_CRL, RECORD, ROTATION
from imagegen.store.record import ClusterRecord
from imagegen.store.store import Store


@frozen
class Generation:
    """A generation of a store, as described by its files."""

    number: int
    #: The modification time of the generation's files. It is wrong if the store was copied without
    #: preserving times.
    created: datetime
    current: bool
    #: The cluster's ID; None if the record is unreadable.
    cluster_id: int | None
    #: Whether the generation still has its private keys. Without them, it cannot be used again.
    has_keys: bool
    #: The differences from the previous generation.
    changes: tuple[str, ...]

    def to_json(self) -> dict[str, Any]:
        """Return the entry printed by ``store history --json``."""
        return {
            "generation": self.number,
            "made": format_timestamp(self.created),
            "current": self.current,
            "cluster_id": None if self.cluster_id is None else format_id(self.cluster_id),
            "has_keys": self.has_keys,
            "changes": list(self.changes),
        }


def list_generations(store: Store) -> list[Generation]:
    """Return every generation, oldest first."""
    if store.is_empty:
        store.load_existing()
    generations: list[Generation] = []
    previous_files: Mapping[str, str] = {}
    previous_record: ClusterRecord | None = None
    with generation.explain_store_errors(store.path):
        for number, folder in store.list_generations().items():
            files = _read_public_files(folder)
            record = None
            with suppress(ImagegenError):
                record = generation.read_record(folder / RECORD, store.cluster)
            changes = ["store created"]
            if previous_files:
                changes = list(_describe_changes(previous_files, files))
            if record is None:
                changes.insert(0, "unreadable record")
            elif previous_record and previous_record.cluster_id != record.cluster_id:
                changes.insert(0, "new cluster ID")
            # Ignore the record's time, because every status report writes it again.
            paths = (path for path in generation.list_files(folder) if path.suffix == ".pem")
            created = min((path.stat().st_mtime for path in paths), default=0)
            generations.append(
                Generation(
                    number=number,
                    created=datetime.fromtimestamp(int(created), tz=UTC),
                    current=number == store.current_generation,
                    cluster_id=record.cluster_id if record else None,
                    has_keys=_has_keys(folder),
                    changes=tuple(changes),
                )
            )
            previous_files, previous_record = files, record or previous_record
    return generations


def _has_keys(folder: Path) -> bool:
    return any(path.name.endswith(KEY_ENDING) for path in generation.list_files(folder))


def _read_public_files(folder: Path) -> dict[str, str]:
    """Return the contents of every file without a private key, by its path."""
    return {
        str(path.relative_to(folder)): path.read_text(encoding="utf-8", errors="replace")
        for path in generation.list_files(folder)
        if path.suffix and not path.name.endswith(KEY_ENDING)
    }


def _describe_changes(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[str]:
    changed = sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))
    if ROTATION in changed:
        yield "CA rotation"
    yield from (name for name in changed if name.endswith("-ca.pem"))
    yield from (name for name in ("ca.pem", CRL, PEER_CRL) if name in changed)
    for folder in (MEMBERS, CLIENTS):
        parts = [Path(name).parts for name in changed]
        owners = dict.fromkeys(p[1].removesuffix(".pem") for p in parts if p[0] == folder)
        if owners:
            more = f" and {len(owners) - 3} more" if len(owners) > 3 else ""
            yield f"{folder}: {', '.join([*owners][:3])}{more}"


@frozen
class ReturnToGeneration:
    """The return to an older generation, whether planned or done."""

    restored_generation: int
    #: The generation that was current before, or 0 if it is damaged and cannot be used again.
    previous_generation: int
    #: The cluster's record after this change.
    record: ClusterRecord
    warnings: tuple[Problem, ...]


def restore_generation(
    store: Store,
    number: int,
    *,
    now: datetime,
    passphrase: Passphrase = None,
    dry_run: bool = False,
    add_keys: Callable[[Pki], Pki] = lambda pki: pki,
) -> ReturnToGeneration:
    """Make a copy of an older generation current, even if the store is damaged.

    ``add_keys`` adds the keys of imported CAs. It is called only if a CRL has to be signed.
    """
    if store.is_empty:
        store.load_existing()
    with store.lock(), generation.explain_store_errors(store.path):
        folders = store.list_generations()
        folder = folders.get(number)
        previous_number = store.current_generation
        if folder is None or not _has_keys(folder):
            reason = "does not exist" if folder is None else "no longer has its private keys"
            raise _make_refusal(store, f"generation {number} {reason}")
        record, pki = generation.read_generation(folder, store.cluster)
        if number == previous_number:
            raise _make_refusal(store, f"generation {number} is already in use")
        warnings: list[Problem] = []
        revoked: dict[Role, dict[int, datetime]] = {Role.SERVER: {}, Role.PEER: {}}
        for other_number, other_folder in folders.items():
            if _has_unrelated_cas(store, other_folder, record, pki):
                continue
            with _collect_warnings(warnings, other_number):
                latest = store.read_record(other_folder)
                is_same_cluster = latest.store_id == record.store_id
                if is_same_cluster and len(latest.observed) >= len(record.observed):
                    record = latest
            for port, file in ((Role.SERVER, CRL), (Role.PEER, PEER_CRL)):
                with _collect_warnings(warnings, other_number):
                    revoked[port] |= parse_revoked_serials(generation.read_crl(other_folder / file))
        outdated = {
            port: entries
            for port, entries in revoked.items()
            if entries.keys() != pki.get_revoked_at(port).keys()
        }
        if outdated:
            signed = update_crls(
                add_keys(pki), outdated, cluster=store.cluster, now=now, passphrase=passphrase
            )
            pki = replace(signed, ca=pki.ca, peer_ca=pki.peer_ca)
        current_contents = None
        with suppress(ImagegenError, KeyError):  # the current generation may be damaged
            current = folders[previous_number]
            _, current_pki = generation.read_generation(current, store.cluster)
            current_contents = store.read_record(current), current_pki
        if current_contents == (record, pki):
            message = (
                f"generation {number} is identical to the current generation ({previous_number})"
            )
            raise _make_refusal(store, message)
        if not dry_run:
            store.replace(record, pki)
            if current_contents and current_contents[0].has_run:
                store.save_proof(current_contents[0])
    return ReturnToGeneration(
        restored_generation=number,
        previous_generation=previous_number if current_contents else 0,
        record=record,
        warnings=tuple(warnings),
    )


def _has_unrelated_cas(store: Store, folder: Path, record: ClusterRecord, pki: Pki) -> bool:
    """Tell whether a start over with new CAs lies between a generation and this cluster."""
    with suppress(ImagegenError):
        other = generation.read_record(folder / RECORD, store.cluster)
        has_same_ca = any(
            path.read_text(errors="replace") == authority.certificate_pem
            for authority in pki.authorities
            if exists(path := folder / name_certificate_file(authority.name))
        )
        is_empty = other.starts_over_after(record) and record.starts_over_after(other)
        return is_empty and not has_same_ca
    return False


def _make_refusal(store: Store, what: str) -> ImagegenError:
    hint = "To see the available generations, run `imagegen store history SPEC`"
    return ImagegenError(what, where=str(store.path), hint=hint)


@contextmanager
def _collect_warnings(warnings: list[Problem], number: int) -> Iterator[None]:
    """Turn the errors of an unusable older generation into warnings, and continue without it."""
    try:
        yield
    except ImagegenError as error:
        hint = (
            f"Changes recorded only in generation {number} will be missing after the rollback. If"
            " it had revocations, get them from the members: imagegen store catch-up SPEC --ssh"
        )
        warnings += (replace(p, hint=hint, severity=Severity.WARNING) for p in error.problems)
