"""Open a cluster for one operation, and commit what the operation has planned.

    with open_session(loaded, options) as session:
        plan = make_plan(session)
        session.commit(pki=plan.pki, files=plan.files)

An operation writes to the store and to the output only with :meth:`Session.commit`, which does
nothing in a dry run.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Self

from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.backup_files import GET_FILE_BACK, SECRETS
from imagegen.documents.contents import Sources
from imagegen.documents.ssh_keys import digest_ssh_keys, list_spec_keys
from imagegen.documents.templates import Templates
from imagegen.pki.model import Pki
from imagegen.pki.passphrase import get_given
from imagegen.pki.pem import is_encrypted
from imagegen.session.artifacts import (
    Artifact,
    FileChanges,
    check_changes,
    check_output_space,
    create_output,
    write_artifacts,
)
from imagegen.session.backup_secrets import UNREADABLE, read_backup_secrets
from imagegen.session.choices import ChosenTemplates, apply_choices, choose_served, choose_templates
from imagegen.session.load import LoadedSpec
from imagegen.session.migration import MigratedState
from imagegen.session.options import Options
from imagegen.session.store_guard import check_store_may_be_created
from imagegen.session.wanted_state import digest_wanted_state
from imagegen.specification.model import Spec
from imagegen.specification.software import Software
from imagegen.store.access import find_obstacle
from imagegen.store.identity import determine_identity
from imagegen.store.last_build import Choices, LastBuild
from imagegen.store.migration import describe_unknown, read_stamps
from imagegen.store.program_clients import add_program_clients
from imagegen.store.received import Received, ReceivedByMembers
from imagegen.store.record import ClusterRecord, Event
from imagegen.store.renamed import check_not_renamed
from imagegen.store.runs import UnfinishedRuns, read_runs
from imagegen.store.stamps import StampHistory
from imagegen.store.state_files import BUILD, RECEIVED, STAMPS
from imagegen.store.store import Store, StoreContents

if TYPE_CHECKING:
    from imagegen.session.expected import ExpectedCluster

#: The properties of a session that a commit can change.
_FROM_STORE = ("existing", "cluster", "expected", "_state", "runs", "stamps")


@frozen
class OutputFiles:
    """The files to write into a directory, all or none."""

    directory: Path
    artifacts: Sequence[Artifact]
    #: The files of an earlier command to remove.
    obsolete: Collection[str] = ()
    #: Whether existing files may be replaced or removed.
    force: bool = True


class Session:
    """A spec, the options of a command, and everything that the store knows about the cluster.

    A session that :func:`open_session` has not locked can only be read.
    """

    def __init__(self, loaded: LoadedSpec, options: Options) -> None:
        self.loaded, self.spec, self.options = loaded, loaded.spec, options
        self.store = Store(options.pki, self.spec.cluster)
        #: The cluster's directory in the output.
        self.directory = options.output / self.spec.cluster

    @classmethod
    def from_spec(cls, spec: Spec, pki: Path, output: Path = Path("out")) -> Self:
        """Create a session that only asks its cluster. Faulty files of the spec do not stop it."""
        path = Path(spec.source)
        secrets = read_backup_secrets(spec, path.parent).contents
        loaded = LoadedSpec(
            path=path, spec=spec, imported=None, problems=(), backup_secrets=secrets
        )
        return cls(loaded, Options(now=datetime.now(UTC), pki=pki, output=output))

    def reload(self) -> None:
        """Read the store again when it is next needed."""
        for name in _FROM_STORE:
            vars(self).pop(name, None)

    @cached_property
    def existing(self) -> StoreContents | None:
        """Return the record and the keys, or None before the first build."""
        return self.store.load()

    @property
    def stored(self) -> StoreContents:
        """Return the record and the keys, which must exist."""
        return self.existing or self.store.load_existing()

    @cached_property
    def cluster(self) -> Cluster:
        """Return the spec's cluster with the identity that the store has recorded."""
        identity = determine_identity(self.spec, self.stored.record, now=self.options.now)
        spec = add_program_clients(self.spec, self.stored.pki, self.store.path)
        return Cluster(spec=spec, identity=identity, backup_secrets=self.loaded.backup_secrets)

    @cached_property
    def expected(self) -> ExpectedCluster:
        """Return what the running cluster should look like. The spec may be ahead of the store.

        A damaged state file counts as empty, so that `status` works. Changes report that file.
        """
        from imagegen.session import expected  # noqa: PLC0415 - a build does not need it

        check_not_renamed(self.spec, self.store)
        stored = self.stored
        expected.check_client_certificate(stored.pki, self.store.path)
        spec = add_program_clients(self.spec, stored.pki, self.store.path)
        cluster = expected.ExpectedCluster(
            cluster=expected.identify_cluster(spec, stored),
            stored=stored,
            store_path=self.store.path,
        )
        with suppress(ImagegenError):
            cluster = replace(cluster, received=self.received)
        with suppress(ImagegenError):
            cluster = replace(cluster, stamps=self.stamps)
        return cluster

    @property
    def has_run(self) -> bool:
        """Tell whether the store exists, and shows that its cluster has run."""
        return self.existing is not None and self.existing.record.has_run

    @property
    def is_draft(self) -> bool:
        """Tell whether neither the store nor a snapshot in the options shows any data."""
        if self.options.start:
            return False
        return self.existing is None or self.existing.record.is_draft

    @property
    def seed_errors(self) -> list[Problem]:
        """Return why this command cannot make seeds from the spec."""
        is_empty = self.is_draft or (self.options.new_cluster and not self.options.start)
        return [item for item in self.loaded.seed_errors if is_empty or not item.spares_data]

    @property
    def problems(self) -> tuple[Problem, ...]:
        """Return the warnings and notes about the spec, the store and the templates."""
        warnings = self.existing.warnings if self.existing else ()
        return (
            *self.loaded.problems,
            *warnings,
            *self._warn_of_unused_passphrase(),
            *self._chosen_templates.problems,
        )

    def _warn_of_unused_passphrase(self) -> Iterator[Problem]:
        authorities = self.existing.pki.authorities if self.existing else ()
        keys = [authority.key_pem for authority in authorities if authority.key_pem]
        if get_given(self.options.passphrase) and not all(map(is_encrypted, keys)):
            message = "has CA keys that are not encrypted, although you provided a passphrase"
            hint = "Encrypt them: imagegen store passphrase SPEC"
            yield create_warning(str(self.store.path), message, hint)

    @cached_property
    def _state(self) -> MigratedState:
        return MigratedState(self.loaded, self.options, self.store, self.existing)

    @property
    def last_build(self) -> LastBuild:
        """Return what the store remembers of the last build."""
        return self._state.last_build

    def get_choices(self, name: str) -> Choices:
        """Return the choices of a member's last build. A new member gets those of another one."""
        members = self.last_build.members
        built = members.get(name) or next(iter(members.values()), None)
        return built.choices if built else Choices()

    def choose_options(self, name: str) -> Options:
        """Return the options with which to build a member."""
        return apply_choices(self.spec, self.options, self.get_choices(name))

    @property
    def served(self) -> tuple[Software, ...]:
        """Return the programs that were selected with --for."""
        return choose_served(self.options, self.last_build)

    @cached_property
    def _chosen_templates(self) -> ChosenTemplates:
        return choose_templates(self.loaded, self.options, self.last_build)

    @property
    def templates(self) -> Templates:
        """Return the templates of the options, the spec or the last build."""
        return self._chosen_templates.templates

    def get_sources(self, member: Member, pki: Pki) -> Sources:
        """Return the inputs for the files of a member."""
        return Sources(cluster=self.cluster, member=member, pki=pki, templates=self.templates)

    @property
    def received(self) -> ReceivedByMembers:
        """Return what the members have received."""
        return self._state.received

    def find_missing_secrets(self) -> Iterator[Problem]:
        """Yield an error for each missing file of `backup`. One that members have must return."""
        for problem in self.loaded.missing_secrets:
            path = SECRETS[problem.where.removeprefix("backup.")]
            is_on_members = any(path in member.files for member in self.received.members.values())
            if is_on_members and problem.kind != UNREADABLE:
                problem = replace(problem, hint=GET_FILE_BACK)
            yield problem

    def get_received(self, member: Member) -> Received:
        """Return what a member has received. Without a record, it may have any earlier key."""
        entry = self.received.find(member.member_id)
        return entry or describe_unknown(self.store, self.spec, self.stored, member.name)

    @cached_property
    def runs(self) -> UnfinishedRuns:
        """Return the runs over SSH that have not finished."""
        return read_runs(self.store.path, self.stored.record)

    @cached_property
    def stamps(self) -> StampHistory:
        """Return the stamps of all changes that this copy of the store has made."""
        return read_stamps(self.store.path)

    def plan_stamps(self, cluster: Cluster, pki: Pki) -> StampHistory:
        """Return the history with a new stamp, if members should now have something else.

        A frozen or read-only store would not keep a new stamp, and would then refuse its members.
        """
        if self.options.frozen_store or find_obstacle(self.store.path):
            return self.stamps
        wanted = {
            member.name: digest_wanted_state(cluster, member, pki, self.templates)
            for member in cluster.members
        }
        # A spec without keys removes none, so an old copy cannot undo the first key.
        has_keys = any(list_spec_keys(cluster.spec).values())
        ssh_keys = digest_ssh_keys(cluster.spec) if has_keys else ""
        return self.stamps.advance(cluster.identity.store_id, wanted, ssh_keys)

    @property
    def known_stamps(self) -> StampHistory:
        """Return the stamps that members may have, only to recognise them.

        An earlier job may have applied this spec without saving the store.
        """
        # The spec differs from the record if a member moves or leaves.
        with suppress(ImagegenError):
            return self.plan_stamps(self.cluster, self.stored.pki)
        return self.stamps

    def check_commit(self) -> None:
        """Raise the errors of the store now, before a change of the cluster that it must record."""
        if not self.options.dry_run:
            self.store.check_writable()
        _ = self.received, self.stamps

    def commit(
        self,
        *,
        record: ClusterRecord | None = None,
        pki: Pki | None = None,
        events: Iterable[Event] = (),
        received: Mapping[int, Received] = {},
        runs: UnfinishedRuns | None = None,
        stamps: StampHistory | None = None,
        files: OutputFiles | None = None,
        build: LastBuild | None = None,
        has_run: bool = False,
    ) -> FileChanges:
        """Save what is passed, and return the files that change. ``received`` is by member ID.

        Keys, stamps and deliveries are recorded before their files exist, because files with keys
        that the store lacks could not be written again. A build is recorded after its files are in
        place. ``has_run`` means that the operation has reached a member.
        """
        changes = FileChanges()
        if files:
            changes = check_changes(
                files.artifacts, files.directory, files.obsolete, force=files.force
            )
        if self.options.dry_run:
            return changes
        if build and self.options.frozen_store:
            return self._write(files, changes) if files else changes
        # Read both before anything changes: they may come from an older output.
        is_built = bool(files or build)
        all_received, build = self.received.update(received), build or self.last_build
        if files and pki and self.existing:  # new keys or IDs would not match the files that stay
            self._check_space(files, record, pki)
        if pki:
            self.store.save(record or self.stored.record, pki)
        for event in events:
            self.store.record_event(event)
        self._remember(RECEIVED, all_received if all_received.members else None)
        self._save_stamps(stamps)
        if (has_run or self.has_run) and not self.options.frozen_store:
            self.store.save_proof(self.stored.record)  # this commit may have replaced the evidence
        if runs is not None and not self.store.is_read_only:
            self.store.save_runs(runs)
        if files:
            changes = self._write(files, changes)
        if is_built:
            build = replace(build, templates=self._chosen_templates.copy)
        self._remember(BUILD, build if build != LastBuild() else None)
        self.reload()
        return changes

    def _write(self, files: OutputFiles, changes: FileChanges) -> FileChanges:
        """Write the files, and remove what an interrupted run has left."""
        if files.directory.is_relative_to(self.options.output):
            create_output(self.options.output)
        return write_artifacts(
            files.artifacts if changes else (),  # without changes, do not compare them again
            files.directory.parent,
            files.directory.name,
            obsolete=files.obsolete,
            force=files.force,
        )

    def _save_stamps(self, stamps: StampHistory | None) -> None:
        if stamps is None or stamps == self.stamps:
            return
        self._remember(STAMPS, stamps)
        if stamps.stamps != self.stamps.stamps:
            self.store.keep_observations()

    def _check_space(self, files: OutputFiles, record: ClusterRecord | None, pki: Pki) -> None:
        if (record or self.stored.record, pki) != (self.stored.record, self.stored.pki):
            check_output_space(files.directory, sum(len(item.data) for item in files.artifacts))

    def _remember(self, name: str, content: object) -> None:
        """Save one of the state files. A read-only store can still be used without this."""
        if not self.store.is_read_only:
            self.store.save_state(name, content)


@contextmanager
def open_session(
    loaded: LoadedSpec, options: Options, *, may_create: bool = False
) -> Iterator[Session]:
    """Lock the cluster's store, so that a simultaneous command waits for the result."""
    session = Session(loaded, options)
    if may_create:
        check_store_may_be_created(session.store, options, loaded)
    elif session.store.is_empty:
        check_not_renamed(loaded.spec, session.store)
        session.store.load_existing()
    # The lock would create the directory of a store.
    with nullcontext() if options.dry_run and may_create else session.store.lock():
        yield session
