"""Keep the record, CAs and credentials of a cluster. They cannot be regenerated: back them up.

    pki/icc-etcd/
        cluster.json                                 the record of the cluster
        client-ca.pem, client-ca-key.pem             the CA for clients and servers
        peer-ca.pem, peer-ca-key.pem                 the CA for peers
        members/NAME/server.pem, server-key.pem, peer.pem, peer-key.pem
        clients/client.pem, client-key.pem, NAME.pem, NAME-key.pem

``client-ca-issuers.pem`` has the CAs above an imported intermediate, which only clients get.
``client-crl.pem`` is the CRL for clients. During a CA rotation, ``rotation.json`` has its current
step, and ``rotation-ca.pem`` and ``rotation-ca-key.pem`` contain the CA that does not sign.

With etcd's authentication, ``jwt-key.pem`` signs the tokens of all members, and ``passwords.json``
has the users' passwords.

With one CA (layouts ``lab`` and ``shared``), its files are ``ca.pem`` and ``ca-key.pem``, and a
member has ``member.pem`` and ``member-key.pem``.

These names are links through ``current``, which links to the latest of ``generations/1``,
``generations/2`` and so on. Every change writes a complete new generation and makes it current
with one rename. Older generations are kept. The last 20 have their keys, and so has the last one
before each start over. Generations share no files, not even as hard links, so that damage to one
does not reach the others.
:mod:`imagegen.store.state_files` describes the files beside the generations.
:mod:`imagegen.store.links` handles copies that have lost their links.
"""

import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import field, replace
from datetime import datetime
from itertools import islice, pairwise
from pathlib import Path
from shlex import quote

from cryptography import x509

from imagegen.base import files
from imagegen.base.json_values import format_json
from imagegen.base.ownership import copy_owner
from imagegen.base.paths import exists, is_dir, is_symlink, list_matching, list_tree
from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.base.values import frozen
from imagegen.pki import revocations
from imagegen.pki.chain import is_issued_by
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import KEY_ENDING, parse_certificates
from imagegen.store import generation, links, state_files
from imagegen.store.access import check_readable, find_obstacle, open_lock
from imagegen.store.format import is_outdated, raise_format
from imagegen.store.generation import CLIENTS, MEMBERS, PASSWORDS, RECORD, explain_store_errors
from imagegen.store.links import CURRENT, GENERATIONS, UNFINISHED
from imagegen.store.observations import Observations, add_observations
from imagegen.store.proof import add_proof, extend_proof
from imagegen.store.record import ClusterRecord, Event
from imagegen.store.runs import UnfinishedRuns

#: The number of generations that keep their private keys, including the current one.
KEEPS_KEYS = 20


@frozen
class StoreContents:
    """The record and PKI in a store, and warnings about its files."""

    record: ClusterRecord
    pki: Pki = field(repr=False)
    warnings: tuple[Problem, ...] = ()

    def complete(self, pki: Pki) -> Pki:
        """Return a PKI with the stored members, clients and CRLs that it lacks."""
        old = self.pki
        return replace(
            pki,
            members={**old.members, **pki.members},
            client=pki.client or old.client,
            clients={**old.clients, **pki.clients},
            crl_pem=pki.crl_pem or old.crl_pem,
            peer_crl_pem=pki.peer_crl_pem or old.peer_crl_pem,
            probe=pki.probe or old.probe,
            peer_probe=pki.peer_probe or old.peer_probe,
        )

    def includes(self, record: ClusterRecord, pki: Pki) -> bool:
        """Tell whether saving this record and this PKI would change nothing."""
        saved = generation.list_generation_files(self.record, self.pki)
        return generation.list_generation_files(record, self.complete(pki)) == saved


class Store:
    """The store of one cluster, in the directory ``ROOT/CLUSTER``."""

    def __init__(self, root: Path, cluster: str) -> None:
        self.path = root / cluster
        self.cluster = cluster
        self._held = False
        #: The generation that was made current while the store is locked; 0 if none was.
        self._new_generation = 0
        #: Why this user cannot write the locked store.
        self._obstacle: ImagegenError | None = None

    @contextmanager
    def lock(self, *, wait: float = 30.0) -> Iterator[None]:
        """Lock the store. Wait up to ``wait`` seconds for another run to finish.

        This also succeeds for a store that this user can only read; see :meth:`check_writable`.
        """
        with ExitStack() as closing:
            with explain_store_errors(self.path):
                files.make_ignored_directory(self.path.parent)
                files.make_private_directory(self.path)
                self._obstacle = find_obstacle(self.path)
                if self._obstacle and self.is_empty:
                    raise self._obstacle
                read_only = self._obstacle is not None
                if (lock := open_lock(self.path, read_only=read_only)) is not None:
                    closing.callback(os.close, lock)
                    if not files.take_lock(lock, wait=wait, shared=read_only):
                        message = "another imagegen process is using this store"
                        hint = "Wait until it has finished"
                        raise ImagegenError(message, where=str(self.path), hint=hint)
                if not read_only:
                    self._prepare()
            self._held = True
            try:
                yield
            except ImagegenError as error:
                error.problems = tuple(map(self._admit_new_generation, error.problems))
                raise
            finally:
                self._held, self._new_generation = False, 0

    def _admit_new_generation(self, problem: Problem) -> Problem:
        """Correct the hint of an error that has followed the switch to a new generation."""
        if not (self._new_generation and problem.hint == generation.NOTHING_SAVED):
            return problem
        hint = (
            f"The change was saved, as generation {self._new_generation} of the store, but the"
            " command has not finished. Fix this error. Then see what the members lack:"
            " imagegen diff SPEC --ssh"
        )
        return replace(problem, hint=hint)

    def _prepare(self) -> None:
        """Delete the leftovers of an interrupted run, and prepare an empty store.

        In an empty store, ``current`` links to the first generation before that exists. So one
        rename creates the store, and a store that has lost its ``current`` does not look empty.
        """
        current = self.path / CURRENT
        (self.path / GENERATIONS).mkdir(mode=0o700, exist_ok=True)
        links.remove_path(self.path / GENERATIONS / UNFINISHED)
        links.remove_path(self.path / UNFINISHED)
        for name in state_files.SUBJECTS:
            files.get_temporary_path(self.path / name).unlink(missing_ok=True)
        if self.is_empty and not is_symlink(current):
            links.link_current(self.path, 1)
        elif is_dir(current):
            files.get_temporary_path(current / RECORD).unlink(missing_ok=True)

    @property
    def is_read_only(self) -> bool:
        """Tell whether this user can only read the locked store."""
        return self._obstacle is not None

    def check_writable(self) -> None:
        """Raise an error if the locked store cannot be changed.

        Every write checks this. Call it before a change of the cluster that has to be recorded.
        """
        if self._obstacle:
            raise self._obstacle
        with explain_store_errors(self.path):
            layout = links.read_layout(self.path)
            if not layout.has_links:
                links.check_link_support(self.path)
                layout.check_conflicts()

    def restore_links(self) -> None:
        """Check that the store can be written, and restore the links that a copy has lost."""
        self.check_writable()
        with explain_store_errors(self.path):
            layout = links.read_layout(self.path)
            if layout.number and not layout.has_links:
                links.restore_links(layout)

    def begin_change(self) -> None:
        """Give the locked store today's format. Every change but an observation calls this."""
        with explain_store_errors(self.path):
            if is_outdated(links.read_layout(self.path).folder):
                self.restore_links()
                # The current generation is the last one, so an interrupted run is repeated.
                raise_format(self.list_generations().values())

    def list_generations(self) -> dict[int, Path]:
        """Return the directory of each generation by its number, oldest first."""
        with explain_store_errors(self.path):
            generations = links.list_generations(self.path)
            for folder in generations.values():
                check_readable(folder)  # Path.glob would silently skip it
            return generations

    @property
    def current_generation(self) -> int:
        """Return the number of the current generation, or 0 if there is none."""
        with explain_store_errors(self.path):
            return links.read_layout(self.path).number

    @property
    def is_empty(self) -> bool:
        """Return whether the store has never been saved. A damaged store is not empty."""
        return not self.list_generations() and not is_dir(self.path / CURRENT)

    def list_store_ids(self) -> Iterator[str]:
        """Yield the store ID of each generation with a readable record, newest first.

        A new cluster of the same name has a new store ID.
        """
        with explain_store_errors(self.path):
            for folder in reversed(links.read_layout(self.path).list_folders().values()):
                with suppress(ImagegenError):
                    yield generation.read_record(folder / RECORD, self.cluster).store_id

    def load(self) -> StoreContents | None:
        """Return the contents of the store, or None if it is empty."""
        with explain_store_errors(self.path):
            if self.is_empty:
                return None
            layout = links.read_layout(self.path)
            if not is_dir(layout.folder):
                raise generation.make_damage_error(
                    self.path, "the `current` symlink does not point to a generation"
                )
            record, pki = generation.read_generation(layout.folder, self.cluster)
            warnings = (
                *layout.list_warnings(),
                *self._find_exposed(layout.folder),
                *_find_copies(layout.folder),
            )
            return StoreContents(record=self._complete(record), pki=pki, warnings=warnings)

    def read_record(self, folder: Path) -> ClusterRecord:
        """Return the record of a generation, with the observations about its cluster."""
        return self._complete(generation.read_record(folder / RECORD, self.cluster))

    def _complete(self, saved: ClusterRecord) -> ClusterRecord:
        return add_proof(self.path, add_observations(self.path, saved))

    def load_existing(self) -> StoreContents:
        """Return the contents of the store."""
        stored = self.load()
        if stored is None:
            raise ImagegenError(
                "no store found in this directory",
                where=str(self.path),
                hint="If you have built this cluster before, set --pki to the directory that "
                "contains its store (usually `pki`, next to the spec). To build the cluster for "
                "the first time, run `imagegen build SPEC`",
            )
        return stored

    @contextmanager
    def open_locked(self) -> Iterator[StoreContents]:
        """Lock an existing store and return its contents."""
        self.load_existing()  # first, because lock() would create a missing directory
        with self.lock():
            yield self.load_existing()

    def list_issued_certificates(self) -> list[tuple[Role, str, x509.Certificate]]:
        """Return every certificate ever issued, with its role and owner.

        A replaced certificate remains valid until it expires or is revoked. A shared one is listed
        for each of its owners.
        """
        issued = []
        with explain_store_errors(self.path):
            for folder in self.list_generations().values():
                for path in list_matching(folder / CLIENTS, "[!.]*.pem"):
                    if _is_certificate(path):
                        issued.append((Role.CLIENT, path.stem, generation.read_pem_text(path)))
                for member in list_matching(folder / MEMBERS, "*"):
                    for path in filter(_is_certificate, list_matching(member, "[!.]*.pem")):
                        issued.append(
                            (Role(path.stem), member.name, generation.read_pem_text(path))
                        )
        return [
            (role, owner, certificate)
            for role, owner, text in dict.fromkeys(issued)
            for certificate in parse_stored_certificate(text)
        ]

    def list_valid_clients(self, pki: Pki, now: datetime) -> list[tuple[str, x509.Certificate]]:
        """Return the clients' certificates that members with this PKI accept, with their owners."""
        trusted = parse_stored_certificate(pki.ca.certificate_pem)
        revoked = pki.get_revoked_for(Role.CLIENT)
        return [
            (owner, certificate)
            for role, owner, certificate in self.list_issued_certificates()
            if role is Role.CLIENT and certificate.not_valid_after_utc > now
            if certificate.serial_number not in revoked
            if any(is_issued_by(certificate, ca) for ca in trusted)
        ]

    def list_revoked_keys(self, pki: Pki) -> list[object]:
        """Return the public keys of the issued certificates that this PKI has revoked."""
        if not pki.revoked:
            return []
        return revocations.list_revoked_keys(self.list_issued_certificates(), pki.get_revoked_for)

    def list_passwords(self, user: str) -> set[str]:
        """Return the passwords that an etcd user has in all generations."""
        with explain_store_errors(self.path):
            paths = [folder / generation.PASSWORDS for folder in self.list_generations().values()]
            return {words[user] for words in map(generation.read_passwords, paths) if user in words}

    def read_file_history(self, name: str) -> set[str]:
        """Return the different contents that a file has in all generations."""
        with explain_store_errors(self.path):
            paths = [folder / name for folder in self.list_generations().values()]
            return {generation.read_pem_text(path) for path in paths if exists(path)}

    def _find_exposed(self, base: Path) -> Iterator[Problem]:
        """Warn about keys that other users can read. An error would prevent their renewal."""
        open_paths = [
            path
            for path in (self.path, base, *list_tree(base))
            if (is_dir(path) or _is_secret(path)) and path.stat().st_mode & 0o077
        ]
        if open_paths:
            more = f" and {len(open_paths) - 1} more" if len(open_paths) > 1 else ""
            hint = f"Restrict access: chmod -R go= {quote(str(self.path))}"
            if not files.has_modes(self.path):
                hint = "Move the store to another disk: this file system lacks Unix permissions"
            yield create_warning(str(open_paths[0]), f"other users can read this path{more}", hint)

    def save(self, record: ClusterRecord, pki: Pki) -> bool:
        """Save a new current generation. Return False if nothing has changed.

        Stored members and clients that ``pki`` lacks are kept, unless the cluster starts over. If
        saving fails or is interrupted, the store does not change.
        """
        if not self._held:
            raise RuntimeError("call Store.save only while Store.lock is held")
        if (stored := self.load()) and not record.starts_over_after(stored.record):
            if stored.includes(record, pki):
                with suppress(ImagegenError):  # a store that cannot be written can still be used
                    self.restore_links()
                return False
            pki = stored.complete(pki)
        self.replace(record, pki)
        return True

    def replace(self, record: ClusterRecord, pki: Pki) -> None:
        """Save exactly these contents as the current generation, even if the store is damaged."""
        if not self._held:
            raise RuntimeError("call Store.replace only while Store.lock is held")
        self.restore_links()
        with explain_store_errors(self.path):
            raise_format(self.list_generations().values())
        with suppress(ImagegenError):  # the current generation may be missing or damaged
            self.keep_observations()
        with explain_store_errors(self.path):
            self._write(generation.list_generation_files(record, pki))
            self._delete_old_keys()

    def rewrite_keys(self, texts: Mapping[Path, str]) -> None:
        """Replace key files of any generation with other encodings of the same keys."""
        if not self._held:
            raise RuntimeError("call Store.rewrite_keys only while Store.lock is held")
        hint = (
            "Some keys may already use the new passphrase. Fix this error, then run the command "
            "again"
        )
        self.begin_change()
        with explain_store_errors(self.path, hint=hint):
            for path, text in texts.items():
                files.replace_file(path, text.encode("ascii"), keep_owner=True)

    def record_event(self, event: Event) -> None:
        """Append an event to the record, unless it contains nothing new.

        This creates no generation, because frequent events would push keys out of the history.
        """
        with explain_store_errors(self.path):
            record = self.read_record(links.read_layout(self.path).folder)
            if (new_record := self._add_event(record, event)) != record:
                self._replace_record(new_record)

    def observe(self, event: Event) -> None:
        """Like :meth:`record_event`, but change nothing that git tracks."""
        with explain_store_errors(self.path):
            saved = generation.read_record(
                links.read_layout(self.path).folder / RECORD, self.cluster
            )
            record = add_observations(self.path, saved)
            if (new_record := self._add_event(record, event)) != record:
                self.save_state(
                    state_files.OBSERVED_EVENTS, Observations.between(saved, new_record)
                )

    def keep_observations(self) -> None:
        """Move the observations into the record, so that other copies of the store get them."""
        with explain_store_errors(self.path):
            if exists(self.path / state_files.OBSERVED_EVENTS):
                self._replace_record(self.read_record(links.read_layout(self.path).folder))

    def _add_event(self, record: ClusterRecord, event: Event) -> ClusterRecord:
        if not self._held:
            raise RuntimeError("add an event only while Store.lock is held")
        new_record = record.add_event(event)
        try:
            ClusterRecord.from_json(new_record.to_json())
        except ValueError as error:
            message = (
                f"cannot save the {event.KIND} event: it would make the store record"
                f" unreadable ({error})"
            )
            raise ImagegenError(message, where=str(self.path / RECORD)) from None
        return new_record

    def _replace_record(self, record: ClusterRecord) -> None:
        """Save a record that includes the observations."""
        self.restore_links()
        self.begin_change()
        text = record.to_json().encode("ascii")
        files.replace_file(self.path / CURRENT / RECORD, text, keep_owner=True)
        self.save_state(state_files.OBSERVED_EVENTS, None)

    def save_state(self, name: str, content: object) -> None:
        """Replace one of the files beside the generations if it differs. None deletes it."""
        if not self._held:
            raise RuntimeError("call Store.save_state only while Store.lock is held")
        path, data = self.path / name, format_json(content).encode()
        with explain_store_errors(self.path):
            if content is None:
                path.unlink(missing_ok=True)
            elif not exists(path) or path.read_bytes() != data:
                if self._obstacle:
                    raise self._obstacle
                if name in state_files.CHANGES:
                    self.begin_change()
                if path.parent != self.path:
                    state_files.ignore_observations(self.path)
                files.replace_file(path, data, keep_owner=True)

    def save_proof(self, record: ClusterRecord) -> None:
        """Remember that the cluster of a record has run, unless the store is read-only."""
        if not (self.is_read_only or self._has_other_proof(record)):
            self.save_state(state_files.HAS_RUN, extend_proof(self.path, record))

    def _has_other_proof(self, record: ClusterRecord) -> bool:
        """Tell whether a clone would know without a new file, which can block a `git pull`."""
        with explain_store_errors(self.path):
            if exists(self.path / state_files.HAS_RUN):
                return False
            folder = links.read_layout(self.path).folder
            tracked = add_proof(self.path, generation.read_record(folder / RECORD, self.cluster))
        return tracked.store_id == record.store_id and tracked.has_run

    def save_runs(self, runs: UnfinishedRuns) -> None:
        """Replace the unfinished runs, and with them what was observed of their progress."""
        self.save_state(state_files.RUNS, runs if runs != UnfinishedRuns() else None)
        self.save_state(state_files.OBSERVED_RUNS, None)

    @contextmanager
    def make_scratch_directory(self) -> Iterator[Path]:
        """Create a private directory for temporary keys, and delete it afterwards.

        It is in the store instead of /tmp, so that the next run deletes the files of a killed run.
        Only a store that cannot be written uses /tmp.
        """
        if not self._held:
            raise RuntimeError("call Store.make_scratch_directory only while Store.lock is held")
        path = self.path / GENERATIONS / UNFINISHED
        with explain_store_errors(path):
            if self._obstacle:
                path = Path(tempfile.mkdtemp(prefix="imagegen-"))
            else:
                path.mkdir(mode=0o700)
        try:
            yield path
        finally:
            shutil.rmtree(path)

    def _write(self, contents: Mapping[str, str]) -> None:
        generations = self.path / GENERATIONS
        number = max(self.list_generations(), default=0) + 1
        generation.write_tree(generations / UNFINISHED, contents)
        copy_owner(generations, generations / UNFINISHED)
        links.link_names(self.path, generations / UNFINISHED)
        files.sync_directory(self.path)
        files.sync_directory(self.path.parent)
        (generations / UNFINISHED).rename(generations / str(number))
        files.sync_directory(generations)
        links.link_current(self.path, number)
        self._new_generation = number
        for path in self.path.iterdir():
            if links.is_name_link(path) and not exists(path):
                path.unlink()  # delete the link to a file that the new generation does not have

    def _delete_old_keys(self) -> None:
        """Delete the private keys and passwords of all but the latest generations.

        Their certificates are kept, so that they can still be revoked. If this is interrupted, the
        next run deletes the remaining keys. The last generation before a start over keeps them,
        because its cluster may still run, and no later generation has its CAs.
        """
        folders = list(self.list_generations().values())
        for folder, successor in islice(pairwise(folders), max(len(folders) - KEEPS_KEYS, 0)):
            secrets = filter(_is_secret, generation.list_files(folder))
            paths = [path for path in secrets if not generation.is_copy(path)]
            if paths and not self._is_last_of_its_cas(folder, successor):
                for path in paths:
                    path.unlink()

    def _is_last_of_its_cas(self, folder: Path, successor: Path) -> bool:
        try:
            old, new = (
                generation.read_record(item / RECORD, self.cluster) for item in (folder, successor)
            )
        except ImagegenError:
            return True  # deleted keys could not be brought back
        return new.starts_over_after(old)


def _find_copies(folder: Path) -> Iterator[Problem]:
    for path in filter(generation.is_copy, sorted(folder.rglob("[!.]*"))):
        message = "was ignored, because it looks like a copy from a sync program or an editor"
        hint = "Compare it with the original, then move it out of the store"
        yield create_warning(str(path), message, hint)


def _is_certificate(path: Path) -> bool:
    is_copy = generation.is_copy(path) or generation.is_copy(path.parent)
    return not (is_copy or path.name.endswith(KEY_ENDING))


def _is_secret(path: Path) -> bool:
    return path.name.endswith(KEY_ENDING) or path.name == PASSWORDS


def parse_stored_certificate(text: str) -> tuple[x509.Certificate, ...]:
    """Parse the first certificate in a file. Ignore a damaged one, because no port accepts it."""
    try:
        return parse_certificates(text)[:1]
    except ValueError:
        return ()
