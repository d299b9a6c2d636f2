"""Keep the store's records while a run changes members.

The store is locked only for each entry, so that other commands work while a member restarts.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from imagegen.base.problems import ImagegenError
from imagegen.base.timestamps import format_timestamp
from imagegen.cluster.cluster import Member
from imagegen.health.absence import QUORUM_AT_RISK
from imagegen.on_member.common.hazards import WOULD_REJECT
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session, open_session
from imagegen.store.received import Certainty, Delivery, Received
from imagegen.store.runs import Run, Task


def begin_run(
    session: Session, task: Task, names: Sequence[str], subjects: tuple[str, ...] = ()
) -> Run:
    """Record that a task begins for these members, or continue its unfinished run."""
    generation, run = session.store.current_generation, session.runs.find(task)
    if run is None:
        run = Run(
            task=task,
            store_id=session.stored.record.store_id,
            generation=generation,
            started=format_timestamp(session.options.now),
            members=(),
        )
    elif run.generation != generation:
        run = run.forget_progress()
    run = replace(
        run, generation=generation, members=tuple(names), subjects=subjects or run.subjects
    )
    session.commit(runs=session.runs.hand_over(task, names).update(run))
    return run


def confirm(session: Session, member: Member, confirmed: Delivery | None) -> dict[int, Received]:
    """Return a member's entry for the store, with what its script has confirmed."""
    received = session.get_received(member).add(confirmed or Delivery(), Certainty.CONFIRMED)
    return {member.member_id: received}


class Journal:
    """The progress of one run. With a read-only store, it exists only in memory."""

    def __init__(
        self, loaded: LoadedSpec, options: Options, task: Task, names: Sequence[str]
    ) -> None:
        self._open = partial(open_session, loaded, options)
        with self._open() as session:
            self.run = begin_run(session, task, names)

    def begin_turn(self, name: str, mark: str) -> None:
        """Record that a member is about to change."""
        self._save(self.run.begin_turn(name, mark))

    @contextmanager
    def turn(self, name: str, mark: str) -> Iterator[None]:
        """Begin a member's turn, and revert that record if its restart is refused."""
        before = self.run
        self.begin_turn(name, mark)
        try:
            yield
        except ImagegenError as error:
            if error.problems[0].kind in (QUORUM_AT_RISK, WOULD_REJECT, "duplicate-address"):
                self._save(before)
            raise

    def _save(self, run: Run) -> None:
        self.run = run
        with self._open() as session:
            session.commit(runs=session.runs.update(run))

    def end_turn(self, member: Member, confirmed: Delivery | None) -> None:
        """Record that a member has finished, and what its script has confirmed."""
        self.run = self.run.end_turn(member.name)
        with self._open() as session:
            session.commit(
                received=confirm(session, member, confirmed),
                runs=session.runs.update(self.run),
                has_run=True,
            )
