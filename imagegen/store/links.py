"""Find the current generation of a store, even in a copy without symbolic links, and relink it.

Tools that do not keep a link leave one of these in its place:

* a copy of its target: ``zip -r``, ``cp -rL``, ``tar -h``, ``rsync -L``, ``scp -r``;
* a small file with the target's name: git with ``core.symlinks=false``, macOS on FAT and SMB;
* nothing: ``rsync -r``, ``cp -r`` to a USB stick.

Reading such a store does not change it. Its links are restored before the next write.
"""

import os
import shlex
import shutil
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path

from imagegen.base import files
from imagegen.base.ownership import copy_owner
from imagegen.base.paths import exists, is_dir, is_file, is_symlink, list_matching
from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.base.values import frozen
from imagegen.store.generation import RECORD, is_stray, list_entries, list_files
from imagegen.store.record import ClusterRecord

CURRENT = "current"
GENERATIONS = "generations"
#: A generation or a link that is being written. After an interrupted run it can be deleted.
UNFINISHED = ".unfinished"
#: The size of a link in the format XSym, the largest file that replaces a link.
_XSYM_SIZE = 1067


@frozen
class Layout:
    """The location of a store's current files, and whatever has replaced its links."""

    store: Path
    #: The number of the current generation, or 0 if it is unknown.
    number: int
    #: The directory to read. If it is a copy ``current``, it may have a later record.
    folder: Path
    has_links: bool
    #: Files and directories that can be deleted, because a generation has their contents.
    copies: tuple[Path, ...] = ()
    #: Files and directories in the place of links, with contents that no generation has.
    conflicts: tuple[Path, ...] = ()

    def list_folders(self) -> dict[int, Path]:
        """Return the directory of each generation, as it will be when the links are restored."""
        folders = list_generations(self.store)
        if self.number:
            folders.setdefault(self.number, self.folder)
        return folders

    def check_conflicts(self) -> None:
        """Raise an error if restoring the links would delete something that exists only once."""
        if not self.conflicts:
            return
        folders = (self.store.with_name(f".{self.store.name}.copies-{n}") for n in count(1))
        aside = next(str(folder) for folder in folders if not exists(folder))
        move = shlex.join(["mv", *map(str, self.conflicts), aside])
        raise ImagegenError(
            "these symbolic links were replaced by copies that do not match any saved generation: "
            + ", ".join(path.name for path in self.conflicts),
            where=str(self.store),
            hint="To continue with the saved generations, move the copies out of the store: "
            f"mkdir -m 700 {shlex.quote(aside)} && {move}",
        )

    def list_warnings(self) -> list[Problem]:
        """Return warnings about conflicts, and about a copy that is older than a generation."""
        try:
            self.check_conflicts()
        except ImagegenError as error:
            return [create_warning(p.where, p.what, p.hint) for p in error.problems]
        newest = max(list_generations(self.store), default=0)
        if self.folder.name == CURRENT and self.number < newest:
            message = (
                f"is a copy of generation {self.number}, but the newest generation is {newest}"
            )
            hint = "Compare them: imagegen store history SPEC"
            return [create_warning(str(self.folder), message, hint)]
        return []


def list_generations(store: Path) -> dict[int, Path]:
    """Return the directory of each generation by its number, oldest first."""
    with suppress(FileNotFoundError):
        paths = [path for path in (store / GENERATIONS).iterdir() if path.name.isdigit()]
        return dict(sorted((int(path.name), path) for path in paths))
    return {}


def locate_files(store: Path) -> Path:
    """Return the directory in which programs find a store's current files by their plain names."""
    layout = read_layout(store)
    return store if layout.has_links or not is_dir(layout.folder) else layout.folder


def read_layout(store: Path) -> Layout:
    """Find the current generation of a store, and the state of its links. Nothing is written."""
    number, folder = find_current(store)
    if not is_dir(folder):
        return Layout(store=store, number=0, folder=folder, has_links=False)
    names = {path.name for path in list_entries(folder)}
    if all(is_symlink(store / name) for name in (CURRENT, *names)):
        return Layout(store=store, number=number, folder=folder, has_links=True)
    sources = [*reversed(list_generations(store).values()), *([folder] if number else [])]
    copies, conflicts = [], [] if number else [folder]
    for path in list_entries(store):
        if is_symlink(path) or path.name in (CURRENT, GENERATIONS):
            continue
        if _read_link_file(path) == Path(CURRENT, path.name) or _is_copy(path, sources):
            copies.append(path)
        elif path.name in names:
            conflicts.append(path)
    return Layout(
        store=store,
        number=number,
        folder=folder,
        has_links=False,
        copies=tuple(copies),
        conflicts=tuple(conflicts),
    )


def find_current(store: Path) -> tuple[int, Path]:
    """Return the number of the current generation and its directory, which may be missing."""
    current = store / CURRENT
    # Resolve the link only once, so that a save by another run does not affect the caller.
    target = current.readlink() if is_symlink(current) else _read_link_file(current)
    if target and target.name.isdigit():
        return int(target.name), store / target
    generations = list_generations(store)
    if is_dir(current):
        return _identify_copy(current, generations), current
    if generations and not exists(current) and not any(map(is_symlink, list_matching(store, "*"))):
        return max(generations.items())  # every save makes the newest generation current
    return 0, current


def _identify_copy(copy: Path, generations: dict[int, Path]) -> int:
    """Return the number of the generation that a directory is a copy of, or 0.

    Earlier versions recorded events in the copy only. Such a copy gets the next free number.
    """
    contents, next_number = read_contents(copy), max(generations, default=0) + 1
    for number, folder in reversed(generations.items()):
        saved = read_contents(folder)
        if saved == contents:
            return number
        if saved | {RECORD: b""} == contents | {RECORD: b""} and _continues(contents, saved):
            return next_number
    return 0 if generations else next_number


def _continues(later: Mapping[str, bytes], earlier: Mapping[str, bytes]) -> bool:
    """Tell whether the record in ``later`` continues the record in ``earlier``."""
    try:
        new, old = (ClusterRecord.from_json(tree[RECORD].decode()) for tree in (later, earlier))
    except KeyError, ValueError, RecursionError:
        return False
    return new.store_id == old.store_id and len(new.observed) >= len(old.observed)


def _is_copy(path: Path, sources: Iterable[Path]) -> bool:
    """Tell whether one of these directories has everything in ``path``, under the same name."""
    originals = [folder / path.name for folder in sources if exists(folder / path.name)]
    return any(read_contents(path).items() <= read_contents(old).items() for old in originals)


def read_contents(top: Path) -> dict[str, bytes]:
    """Return a file, or the files below a directory, by relative path and with LF line endings."""
    return {
        str(path.relative_to(top)): path.read_bytes().replace(b"\r\n", b"\n")
        for path in (top, *list_files(top))
        if is_file(path)
    }


def _read_link_file(path: Path) -> Path | None:
    """Return the target of a file that was written in place of a link."""
    if not is_file(path) or path.stat().st_size > _XSYM_SIZE:
        return None
    match path.read_text(encoding="ascii", errors="replace").split():
        case [target] | ["XSym", _, _, target]:
            return Path(target.replace("\\", "/"))
    return None


def check_link_support(store: Path) -> None:
    """Raise an error if the file system of a locked store cannot have symbolic links."""
    create_link(store / UNFINISHED, Path(CURRENT))
    (store / UNFINISHED).unlink()


def create_link(path: Path, target: Path) -> None:
    """Create a symbolic link in the directory of a store."""
    try:
        path.symlink_to(target)
    except OSError as error:
        if error.errno not in files.NOT_SUPPORTED:
            raise
        raise ImagegenError(
            "a store needs symbolic links, which this file system does not support",
            where=str(path.parent),
            hint="Create the store on another disk or copy it there, and pass its directory with"
            " --pki. To keep a copy on a USB stick, run `imagegen store backup FILE`",
        ) from None


def link_names(store: Path, folder: Path) -> None:
    """Link the plain file names to a generation's files, through ``current``."""
    for name in (path.name for path in list_entries(folder)):
        path, target = store / name, Path(CURRENT, name)
        if is_name_link(path):
            continue
        if exists(path) or is_symlink(path):
            hint = "Move this file out of the store, so that imagegen can create the link"
            raise ImagegenError(f"blocks a link to {target}", where=str(path), hint=hint)
        create_link(path, target)
        copy_owner(store / GENERATIONS, path)


def is_name_link(path: Path) -> bool:
    """Tell whether a path is one of the links that :func:`link_names` creates."""
    return is_symlink(path) and path.readlink() == Path(CURRENT, path.name)


def link_current(store: Path, number: int) -> None:
    """Make a generation current, with one rename."""
    target = Path(GENERATIONS, str(number))
    if is_symlink(store / CURRENT) and (store / CURRENT).readlink() == target:
        return
    create_link(store / UNFINISHED, target)
    copy_owner(store / GENERATIONS, store / UNFINISHED)
    (store / UNFINISHED).rename(store / CURRENT)
    files.sync_directory(store)


def restore_links(layout: Layout) -> None:
    """Replace the copies in a locked store by links. The next run completes an interrupted one."""
    store, generations = layout.store, layout.store / GENERATIONS
    saved = generations / str(layout.number)
    kept = saved if exists(saved) else layout.folder
    for path in layout.copies:
        move_strays(path, kept / path.name if is_dir(kept / path.name) else kept)
        remove_path(path)
    if layout.folder.name == CURRENT:
        if exists(saved):
            move_strays(layout.folder, saved)
        layout.folder.rename(generations / UNFINISHED if exists(saved) else saved)
        files.sync_directory(generations)
    link_current(store, layout.number)
    link_names(store, saved)
    files.sync_directory(store)
    remove_path(generations / UNFINISHED)


def move_strays(folder: Path, target: Path, *, staying: Container[Path] = ()) -> None:
    """Move the stray files below a folder to their places in ``target``, and replace nothing.

    If ``target`` lacks a subfolder, its stray files go to the nearest folder that exists.
    """
    if is_symlink(folder) or not is_dir(folder):
        return
    for path in sorted(folder.iterdir()):
        place = target / path.name
        if not is_stray(path):
            move_strays(path, place if is_dir(place) else target, staying=staying)
        elif path not in staying:
            while os.path.lexists(place) and not _has_same_bytes(path, place):
                place = place.with_name(f"{place.name}~")
            path.rename(place)


def _has_same_bytes(first: Path, second: Path) -> bool:
    return is_file(first) and is_file(second) and first.read_bytes() == second.read_bytes()


def remove_path(path: Path) -> None:
    """Delete a file, a link or a directory tree, if it exists."""
    if is_dir(path) and not is_symlink(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
