"""Recognise a cluster whose name has changed in its spec, by the stores beside the missing one."""

from collections.abc import Callable, Iterator
from contextlib import suppress

from imagegen.base.problems import ImagegenError
from imagegen.etcd.destructive_advice import suggest_start_over
from imagegen.specification.model import Spec
from imagegen.store.generation import RECORD
from imagegen.store.identity import create_unbuilt_cluster
from imagegen.store.links import find_current
from imagegen.store.record import ClusterRecord
from imagegen.store.store import Store


def find_other_names(spec: Spec, store: Store) -> Iterator[ClusterRecord]:
    """Yield the records beside a store that have members at the peer URLs of the spec."""
    urls = {member.peer_url for member in create_unbuilt_cluster(spec).members}
    try:
        folders = sorted(store.path.parent.iterdir())
    except OSError:
        return
    for folder in folders:
        with suppress(OSError, ValueError):  # it is not a readable store
            text = (find_current(folder)[1] / RECORD).read_text(encoding="utf-8")
            # Search before parsing, because a directory can have hundreds of stores.
            if any(url in text for url in urls):
                record = ClusterRecord.from_json(text)
                recorded = {member.peer_url for member in record.current_members.values()}
                if urls & recorded and record.cluster != spec.cluster:
                    yield record


def check_not_renamed(
    spec: Spec,
    store: Store,
    is_separate: Callable[[ClusterRecord], bool] = lambda _: False,
    *,
    for_build: bool = False,
) -> None:
    """Raise an error if a store is missing, and another one beside it has the same members.

    ``is_separate`` tells whether such a record still belongs to a separate cluster.
    """
    if not store.is_empty:
        return
    for record in find_other_names(spec, store):
        if not is_separate(record):
            raise ImagegenError(
                "no store found, but a sibling directory has the store of cluster"
                f" {record.cluster}, which shares member addresses with this spec",
                where=str(store.path),
                hint=_suggest_after_rename(
                    spec, Store(store.path.parent, record.cluster), for_build=for_build
                ),
            )


def _suggest_after_rename(spec: Spec, old: Store, *, for_build: bool) -> str:
    hint = (
        f"{explain_old_name(old.cluster)}. If {spec.cluster} is a separate cluster, keep its store"
        " in a different directory with --pki DIR"
    )
    with suppress(ImagegenError):
        if for_build and old.load_existing().record.is_draft:
            return f"{suggest_start_over()}\nOtherwise: {hint}"
    return hint


def explain_old_name(old_name: str) -> str:
    """Return what to do about a cluster that has a new name in its spec."""
    return (
        f"A cluster cannot be renamed. Change the spec back to `cluster: {old_name}`, and keep the"
        " members' disks"
    )
