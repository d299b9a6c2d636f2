"""Tell the operator what a run over SSH does."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import asdict
from enum import StrEnum

from imagegen.base.values import frozen

#: If this variable is 1, the progress lines of runs and scripts end with their kind in brackets.
KINDS_VARIABLE = "IMAGEGEN_KINDS"
#: The message before each login.
CONNECTING = "connecting"


class Progress(StrEnum):
    """The stages of a change to one member."""

    PLANNED = "planned"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


class Effect(StrEnum):
    """What a change does to a member. Each value is a sentence, with the members in place of {}."""

    REBOOT = "This change reboots {}."
    MAY_REBOOT = "This change may reboot {}."
    RESTART = "This change restarts etcd on {}."
    MAY_RESTART = "This change may restart etcd on {}."
    NONE = "etcd keeps running on {}."


@frozen
class MemberEvent:
    """A message about one member."""

    member: str
    progress: Progress
    message: str
    #: A name that stays when the message is reworded. Not every event has one.
    kind: str = ""

    def to_json(self) -> dict[str, str]:
        """Return the event for ``--json``."""
        return asdict(self)


class Observer:
    """The operator's view of a run. This base class shows nothing, and agrees to everything."""

    def say(self, text: str) -> None:
        """Receive a message about the whole run."""

    def tell(self, event: MemberEvent) -> None:
        """Receive a message about a member."""

    def show_order(self, names: Sequence[str], leader: str) -> None:
        """Receive the order in which the members would be changed now."""

    def show_effects(self, effects: Mapping[str, Effect]) -> None:
        """Receive what will happen to each member."""

    def show_removals(self, removals: Mapping[str, Sequence[str]]) -> None:
        """Receive the settings and files that each member would lose."""

    def confirm(self) -> None:
        """Raise an exception if the members may not be changed."""

    def watch(self, names: Sequence[str], _hint: str, /) -> AbstractContextManager[object]:
        """Return the context in which members are changed. The hint is for an interruption."""
        return nullcontext(names)
