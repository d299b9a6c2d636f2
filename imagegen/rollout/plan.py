"""Everything that a change to running members does, as one value that is not saved yet."""

from collections.abc import Mapping, Sequence
from dataclasses import field
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.documents.output_names import SCRIPT
from imagegen.pki.model import Pki
from imagegen.rollout.events import Effect
from imagegen.rollout.journal import begin_run
from imagegen.session.session import OutputFiles, Session
from imagegen.store.received import Certainty, Delivery
from imagegen.store.runs import Task
from imagegen.store.stamps import StampHistory
from imagegen.store.store import StoreContents

#: For each member whose etcd may restart, the lines of its settings that change first.
Restarts = Mapping[str, Mapping[str, str]]


@frozen
class ScriptFolder:
    """A member's script and the secrets beside it. Other commands may overwrite ``path``."""

    path: Path
    contents: Mapping[str, bytes] = field(repr=False)

    @classmethod
    def select(cls, scripts: OutputFiles, name: str) -> ScriptFolder:
        """Return the files for one member."""
        own = (item for item in scripts.artifacts if item.path.parent.name == name)
        return cls(path=scripts.directory / name, contents={i.path.name: i.data for i in own})

    @property
    def name(self) -> str:
        """Return the name of the member."""
        return self.path.name

    @property
    def secrets(self) -> list[str]:
        """Return the names of the private keys and passwords."""
        return sorted(self.contents.keys() - {SCRIPT})


class RunWatch:
    """Accompanies a run, and can stop it. This base class does nothing."""

    def prepare(self) -> None:
        """Before the confirmation prompt, warn of any checks that cannot run."""

    def precede(self) -> None:
        """After the confirmation, do what must not depend on etcd or on the other members."""

    def begin(self) -> None:
        """Look before the first member changes."""

    def end_turn(self, name: str, remaining: Sequence[str]) -> None:
        """Look after a member has finished. An error stops the run."""


@frozen
class ChangePlan:
    """The change of the store, and the scripts that bring it to the members."""

    task: Task
    #: What the task's arguments mean at this time, such as the serial numbers of a client.
    subjects: tuple[str, ...] = ()
    #: The store that the plan was made from, and its new PKI if the plan has one.
    basis: StoreContents = field(repr=False)
    pki: Pki | None = field(default=None, repr=False)
    #: The store's history with the stamp of this change.
    stamps: StampHistory
    scripts: OutputFiles = field(repr=False)
    #: What each member gets, and the settings and files that it loses, by its name.
    deliveries: Mapping[str, Delivery]
    removals: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    restarts: Restarts
    #: What happens to each member, unless all restart.
    effects: Mapping[str, Effect]
    #: Large files that travel beside each script, such as release archives.
    attachments: tuple[Path, ...] = ()
    #: Over SSH: whether each member restarts in any case, and what watches the run.
    restarts_all: bool = False
    watch: RunWatch | None = None
    #: Whether the operator has to confirm the run.
    asks: bool = True

    @property
    def members(self) -> list[str]:
        """Return the members that get a script."""
        return list(self.deliveries)

    def list_effects(self) -> dict[str, Effect]:
        """Return what happens to each member."""
        if self.restarts_all:
            return dict.fromkeys(self.members, Effect.RESTART)
        return {name: self.effects[name] for name in self.members}

    def commit(self, session: Session, *, over_ssh: bool = False) -> None:
        """Save the PKI and the stamp, record what the scripts deliver, and write them.

        With ``over_ssh``, a run brings the scripts to the members, which then confirm them.
        """
        check_basis(session, self.basis, self.stamps)
        certainty = Certainty.POSSIBLE if over_ssh else Certainty.WRITTEN
        received = {
            member.member_id: session.get_received(member).add(delivery, certainty)
            for member in session.cluster.members
            if (delivery := self.deliveries.get(member.name))
        }
        session.commit(
            pki=self.pki,
            received=received,
            stamps=self.stamps,
            runs=None if over_ssh else session.runs.hand_over(self.task, self.members),
            files=self.scripts if self.members else None,
        )
        if over_ssh and self.pki not in (None, self.basis.pki):
            begin_run(session, self.task, self.members, self.subjects)


def check_basis(session: Session, basis: StoreContents, planned: StampHistory) -> None:
    """Refuse a plan if the store has changed. It is not locked while the operator is asked."""
    stored = session.stored
    has_other_stamps = any(stamp not in planned.stamps for stamp in session.stamps.stamps)
    if has_other_stamps or (stored.pki, stored.record.changes) != (basis.pki, basis.record.changes):
        raise ImagegenError(
            "was changed by another command after this one had made its plan, so the plan was"
            " not carried out",
            where=str(session.store.path),
            hint="That command may have made the same change. Check `imagegen store history SPEC`"
            " before you start another",
            kind="outdated-plan",
        )
