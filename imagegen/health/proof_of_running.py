"""Save the proof that a cluster has run, wherever one of its members has answered."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from imagegen.base.problems import ImagegenError
from imagegen.client.client import CallerFactory
from imagegen.health.kinds import Kind
from imagegen.store.former_members import remember_running
from imagegen.store.store import Store


@contextmanager
def save_proof_on_answer(store: Store, who: CallerFactory) -> Iterator[CallerFactory]:
    """Yield a factory for clients, and save which clusters they reach, even after an error."""
    cluster_ids: set[int] = set()
    try:
        yield lambda path: replace(who(path), note_cluster=cluster_ids.add)
    except ImagegenError as error:
        if any(problem.kind == Kind.OLD_STORE for problem in error.problems):
            cluster_ids.clear()  # a new file would block the `git pull` that this copy needs
        raise
    finally:
        remember_running(store, sorted(cluster_ids))
