"""Read and write the files of a store that describe builds and machines.

They are beside the generations, and each is replaced by one rename. So `imagegen store use` does
not roll them back, and they do not use up the generations that keep keys.
"""

from pathlib import Path

from imagegen.base.files import replace_file
from imagegen.base.json_values import parse_json
from imagegen.base.ownership import copy_owner
from imagegen.base.paths import exists, is_file
from imagegen.base.problems import ImagegenError
from imagegen.store.generation import check_not_merged, explain_store_errors
from imagegen.store.links import GENERATIONS

BUILD, RECEIVED, RUNS, STAMPS = "build.json", "received.json", "runs.json", "stamps.json"
HAS_RUN = "has-run.json"
#: The files that only changes write. `imagegen status` writes the others too.
CHANGES = (BUILD, RECEIVED, RUNS, STAMPS)
#: What `imagegen status` has seen. The folder has a .gitignore that covers all of it.
OBSERVED_FOLDER = "observed"
OBSERVED_EVENTS, OBSERVED_RUNS = f"{OBSERVED_FOLDER}/events.json", f"{OBSERVED_FOLDER}/runs.json"
#: What imagegen no longer knows without each file.
SUBJECTS = {
    BUILD: "the options of the last build",
    RECEIVED: "what the members have received",
    HAS_RUN: "which clusters have run",
    RUNS: "which runs are unfinished",
    STAMPS: "the stamps on the members, until you run `imagegen store catch-up SPEC --ssh`",
    OBSERVED_EVENTS: "the highest revision that `imagegen status` has seen",
    OBSERVED_RUNS: "which runs were finished by hand",
}


def read_state[T](store: Path, name: str, kind: type[T]) -> T | None:
    """Return the content of a file in a store's directory, or None if it does not exist."""
    path = store / name
    with explain_store_errors(path):
        try:
            return parse_json(kind, path.read_text(encoding="utf-8"))
        except FileNotFoundError:
            return None
        except (ValueError, RecursionError) as error:
            check_not_merged(path)
            raise explain_unreadable(store, name, error) from None


def explain_unreadable(store: Path, name: str, reason: Exception) -> ImagegenError:
    """Return the error for a damaged file."""
    hint = (
        "Copy this file from a backup of the store, or delete it. If you delete it,"
        f" imagegen loses its record of {SUBJECTS[name]}"
    )
    return ImagegenError(f"is unreadable: {reason}", where=str(store / name), hint=hint)


def ignore_observations(store: Path) -> None:
    """Create the folder for observations, unless it is complete."""
    folder = store / OBSERVED_FOLDER
    if not exists(folder / ".gitignore"):
        folder.mkdir(mode=0o700, exist_ok=True)
        copy_owner(store / GENERATIONS, folder)
        replace_file(folder / ".gitignore", b"*\n", keep_owner=True)


def list_state_files(store: Path) -> list[Path]:
    """Return those of the files that exist."""
    return [store / name for name in SUBJECTS if is_file(store / name)]
