"""Record what each member has received, in ``received.json`` of the store.

imagegen sees a member change only over SSH. It cannot know whether a seed was booted, or whether a
script was run by hand. So the record keeps every value that a member may have, until the member
confirms one.
"""

import hashlib
from collections.abc import Mapping
from dataclasses import field, replace
from enum import Enum, auto

from imagegen.base.values import frozen
from imagegen.etcd.ids import format_id


class Certainty(Enum):
    """How much is known about a delivery."""

    #: The member may get it, as from a new seed for a machine that is already running.
    POSSIBLE = auto()
    #: The operator was told to bring it to the member.
    WRITTEN = auto()
    #: The member has reported that it has it.
    CONFIRMED = auto()


@frozen
class Item:
    """A setting, a file's digest or a version. An empty value means that the member lacks it."""

    value: str = ""
    confirmed: bool = False
    #: The values that the member may have instead.
    others: tuple[str, ...] = ()

    def add(self, value: str, certainty: Certainty) -> Item:
        """Return the item after a delivery of this value."""
        if certainty is Certainty.CONFIRMED:
            return Item(value=value, confirmed=True)
        if value == self.value:
            return self
        if certainty is Certainty.POSSIBLE:
            return replace(self, others=tuple(dict.fromkeys((*self.others, value))))
        others = (*(other for other in self.others if other != value), self.value)
        return Item(value=value, others=others)

    @property
    def possible_values(self) -> set[str]:
        """Return every value that the member may have."""
        return {self.value, *self.others}


@frozen
class Delivery:
    """What a seed or a script brings to one member."""

    #: An empty value removes the setting.
    settings: Mapping[str, str] = field(default_factory=dict)
    #: The digest of each file, by its path on the member.
    files: Mapping[str, str] = field(default_factory=dict)
    #: The version of imagegen's programs. It is set only if the delivery is complete, with all
    #: programs and all settings that a running member can change.
    programs: str = ""


@frozen
class Received:
    """What one member has received."""

    name: str
    programs: Item
    settings: Mapping[str, Item] = field(default_factory=dict)
    files: Mapping[str, Item] = field(default_factory=dict)
    #: Whether the member lacks each setting that is not listed. Otherwise this is not known.
    knows_settings: bool = True
    #: For each of its seeds by instance-id, the newest last: digests of the spec's settings that
    #: only first boot applies.
    seeds: Mapping[str, Mapping[str, str]] | None = None

    @classmethod
    def from_seed(cls, name: str, seed: Delivery) -> Received:
        """Create the record of a new machine."""
        return cls(
            name=name,
            programs=Item(value=seed.programs),
            settings={setting: Item(value=value) for setting, value in seed.settings.items()},
            files={path: Item(value=digest) for path, digest in seed.files.items()},
        )

    def add(self, delivery: Delivery, certainty: Certainty) -> Received:
        """Return the record after a delivery."""
        added = replace(
            self,
            settings=_add_items(self.settings, delivery.settings, certainty),
            files=_add_items(self.files, delivery.files, certainty),
        )
        if not delivery.programs or certainty is Certainty.POSSIBLE:
            return added
        programs = self.programs.add(delivery.programs, certainty)
        return replace(added, programs=programs, knows_settings=True)

    def add_seed(self, instance_id: str, settings: Mapping[str, str]) -> Received:
        """Return the record with a seed that the member is to boot from."""
        return replace(self, seeds={**(self.seeds or {}), instance_id: settings})

    def find_seed(self, instance_id: str) -> Mapping[str, str] | None:
        """Return the settings of a seed, if they are known. Without an ID, take the newest seed."""
        seeds = self.seeds or {}
        return seeds.get(instance_id or next(reversed([*seeds]), ""))

    @property
    def is_confirmed(self) -> bool:
        """Tell whether the member has answered a run over SSH, which shows that it has booted."""
        items = (self.programs, *self.settings.values(), *self.files.values())
        return any(item.confirmed for item in items)

    def list_removals(self, delivery: Delivery) -> tuple[str, ...]:
        """Return the settings and files that the member may have, and that a delivery removes."""
        present = {*self.settings, *self.files}
        values = {**delivery.settings, **delivery.files}
        return tuple(name for name, value in values.items() if name in present and not value)

    def may_have_other(self, path: str, content: bytes) -> bool:
        """Tell whether the member may have a file with another content than this one."""
        digests = self.files.get(path, Item()).possible_values
        return bool(digests - {"", compute_digest(content)})


def _add_items(
    items: Mapping[str, Item], values: Mapping[str, str], certainty: Certainty
) -> dict[str, Item]:
    added = {name: items.get(name, Item()).add(value, certainty) for name, value in values.items()}
    return {name: item for name, item in {**items, **added}.items() if any(item.possible_values)}


def compute_digest(data: bytes) -> str:
    """Return the digest by which the store identifies a content."""
    return hashlib.sha256(data).hexdigest()


@frozen
class ReceivedByMembers:
    """The content of ``received.json``."""

    #: By member ID, because a new machine gets a new ID, also in a new cluster of the same name.
    members: Mapping[str, Received] = field(default_factory=dict)

    def find(self, member_id: int) -> Received | None:
        """Return the entry of a member, if it has one."""
        return self.members.get(format_id(member_id))

    def update(self, entries: Mapping[int, Received]) -> ReceivedByMembers:
        """Return the record with these entries, given by member ID."""
        changed = {format_id(member_id): entry for member_id, entry in entries.items()}
        return ReceivedByMembers(members={**self.members, **changed})
