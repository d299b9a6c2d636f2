"""Read and write the files of a store that describe builds and machines.

They are beside the generations, and each is replaced by one rename. So `imagegen store use` does
not roll them back, and they do not use up the generations that keep keys.
"""

from __future__ import annotations

from pathlib import Path
from typing import TypeVar

from imagegen.base.json_values import parse_json
from imagegen.base.problems import ImagegenError
from imagegen.store.generation import check_not_merged, explain_store_errors

T = TypeVar("T")

BUILD, RECEIVED, RUNS = "build.json", "received.json", "runs.json"
#: What imagegen no longer knows without each file.
SUBJECTS = {
    BUILD: "the options of the last build",
    RECEIVED: "what the members have received",
    RUNS: "which runs are unfinished",
}


def read_state(store: Path, name: str, kind: type[T]) -> T | None:
    """Return the content of a file in a store's directory, or None if it does not exist."""
    path = store / name
    with explain_store_errors(path):
        try:
            return parse_json(kind, path.read_text(encoding="utf-8"))
        except FileNotFoundError:
            return None
        except (ValueError, RecursionError) as error:
            check_not_merged(path)
            hint = (
                "Copy this file from a backup of the store, or delete it. If you delete it,"
                f" imagegen loses its record of {SUBJECTS[name]}"
            )
            raise ImagegenError(f"is unreadable: {error}", where=str(path), hint=hint) from None


def list_state_files(store: Path) -> list[Path]:
    """Return those of the files that exist."""
    return [store / name for name in SUBJECTS if (store / name).is_file()]
