"""Raise the format of a store before it changes, so that earlier versions of imagegen refuse it."""

import json
from collections.abc import Iterable
from pathlib import Path

from imagegen.base.files import replace_file
from imagegen.store.generation import RECORD
from imagegen.store.record import FORMAT, ClusterRecord


def is_outdated(folder: Path) -> bool:
    """Tell whether a generation has an intact record in an earlier format."""
    try:
        text = (folder / RECORD).read_text(encoding="utf-8")
        if json.loads(text)["format"] >= FORMAT:
            return False
        ClusterRecord.from_json(text)
    except OSError, ValueError, LookupError, TypeError, RecursionError:
        return False
    return True


def raise_format(folders: Iterable[Path]) -> None:
    """Rewrite the records of these generations, in this order.

    Old generations need that too, because earlier versions advise going back to one of them.
    """
    for folder in filter(is_outdated, folders):
        record = ClusterRecord.from_json((folder / RECORD).read_text(encoding="utf-8"))
        replace_file(folder / RECORD, record.to_json().encode("ascii"), keep_owner=True)
