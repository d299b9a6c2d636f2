"""Write a cluster's artifacts: all or none, and without losing the user's files.

New and changed files are first written, with their final modes, to a hidden directory beside the
cluster's own. A new cluster is then put in place with one rename. In an existing cluster, each file
is replaced on its own, and the manifest last. After an interrupted run, the files therefore differ
from the manifest, and the next run completes the change.

Files are written without fsync, because they can be built again from the store. After a power
failure they may be truncated; the next build repairs them.
"""

import errno
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import field
from functools import partial
from pathlib import Path, PurePosixPath

from imagegen.base import files
from imagegen.base.ownership import copy_owner, explain_access_errors
from imagegen.base.paths import exists, is_dir, is_symlink
from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.documents.output_names import MANIFEST

PUBLIC_DIRECTORY = 0o755
NEEDS_FORCE = "needs-force"

_explain_errors = partial(
    explain_access_errors,
    action="cannot write",
    hint="check the free space and permissions of the --output directory. Existing files were kept",
)


@frozen
class Artifact:
    """A file to write: its path in the cluster's directory, its content and its permissions."""

    path: PurePosixPath
    data: bytes = field(repr=False)
    mode: int = 0o600

    @property
    def is_public(self) -> bool:
        """Tell whether other users may read a copy of the file, and need access to its folder."""
        return bool(self.mode & stat.S_IROTH)


@frozen
class FileChanges:
    """The files in a cluster's directory that a build adds, changes or removes."""

    added: tuple[str, ...] = ()
    changed: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    #: Files and directories of which only the mode differs. These files are also in ``changed``.
    modes: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.added or self.changed or self.removed or self.modes)


def compare_files(
    artifacts: Sequence[Artifact], directory: Path, obsolete: Iterable[str] = ()
) -> FileChanges:
    """Compare the content and modes of ``artifacts`` with the files in ``directory``.

    ``obsolete`` names files of an earlier build that are no longer written. A file that a power
    failure truncated counts as missing.
    """
    added, changed = [], []
    for artifact in artifacts:
        path = directory / artifact.path
        with _explain_errors(directory):
            try:
                content = path.read_bytes()
            except FileNotFoundError:
                added.append(str(artifact.path))
                continue
            if files.is_truncated(content, artifact.data):
                added.append(str(artifact.path))
            elif content != artifact.data:
                changed.append(str(artifact.path))
    removed = [name for name in obsolete if exists(directory / name)]
    with _explain_errors(directory):
        modes = _find_wrong_modes(artifacts, directory).keys() - {*added, *changed, *removed}
    changed += modes & {str(artifact.path) for artifact in artifacts}
    return FileChanges(
        added=tuple(sorted(added)),
        changed=tuple(sorted(changed)),
        removed=tuple(sorted(removed)),
        modes=tuple(sorted(modes)),
    )


def _find_wrong_modes(artifacts: Sequence[Artifact], directory: Path) -> dict[str, int]:
    """Return the right mode of each existing file and directory that has another one."""
    if not is_dir(directory):
        return {}
    modes = {}
    # Only a build has its directory to itself. Scripts can be written to any directory.
    if any(artifact.path.name == MANIFEST for artifact in artifacts):
        modes = _list_folder_modes(artifacts, directory)
    modes |= {str(artifact.path): artifact.mode for artifact in artifacts}
    wrong = {name: mode for name, mode in modes.items() if _has_other_mode(directory / name, mode)}
    return wrong if wrong and files.has_modes(directory) else {}


def _list_folder_modes(artifacts: Sequence[Artifact], directory: Path) -> dict[str, int]:
    """Return the modes of a build's folders.

    If other users can enter the directory, it is a copy that has lost its modes. Then also return
    private modes for the files of other commands, such as scripts with keys.
    """
    modes = {}
    if directory.stat().st_mode & 0o077:
        paths = (path for path in directory.rglob("*") if not is_symlink(path))
        modes = {str(path.relative_to(directory)): path.stat().st_mode & 0o700 for path in paths}
    folders = {folder for artifact in artifacts for folder in artifact.path.parents}
    modes |= dict.fromkeys(map(str, folders), files.PRIVATE_DIRECTORY)
    return modes | {str(a.path.parent): PUBLIC_DIRECTORY for a in artifacts if a.is_public}


def _has_other_mode(path: Path, mode: int) -> bool:
    try:
        return path.stat().st_mode & 0o777 != mode
    except FileNotFoundError:
        return False


def check_changes(
    artifacts: Sequence[Artifact], directory: Path, obsolete: Iterable[str], *, force: bool
) -> FileChanges:
    """Return what :func:`write_artifacts` would change. Nothing is written."""
    changes = compare_files(artifacts, directory, obsolete)
    # The manifest lists all files, so it also changes if files are only added.
    different = [name for name in changes.changed if name not in changes.modes]
    if ({*different} - {MANIFEST} or changes.removed) and not force:
        replaced = sorted(different, key=lambda name: name == MANIFEST)
        actions = (
            f"{verb} {format_count(len(names), 'file')}, such as {names[0]}"
            for verb, names in (("replace", replaced), ("remove", changes.removed))
            if names
        )
        raise ImagegenError(
            f"this would {', and '.join(actions)}",
            where=str(directory),
            hint="To proceed, pass --force. `imagegen diff SPEC` shows the changes",
            kind=NEEDS_FORCE,
        )
    return changes


def create_output(root: Path) -> None:
    """Create the directory for all clusters' files, which git ignores, unless it exists."""
    with _explain_errors(root):
        files.make_ignored_directory(root)


def write_artifacts(
    artifacts: Iterable[Artifact],
    root: Path,
    cluster: str,
    *,
    obsolete: Iterable[str] = (),
    force: bool = False,
) -> FileChanges:
    """Write one cluster's artifacts to its directory in ``root``, and return what changed.

    Files with identical content are not written; only their modes are corrected. With
    ``force``, ``obsolete`` files of an earlier build are removed, and the directories that are then
    empty. Existing files are kept if the file system reports an error.
    """
    artifacts = sorted(
        artifacts, key=lambda artifact: (artifact.path.name == MANIFEST, artifact.path)
    )
    directory = root / cluster
    with _explain_errors(directory), _explain_other_file_system(directory):
        files.make_private_directory(root)
        # Compare the files only after taking the lock: another build may be writing them.
        with files.open_staging_directory(root, cluster) as staging:
            changes = check_changes(artifacts, directory, obsolete, force=force)
            if not changes:
                return changes
            for name, mode in _find_wrong_modes(artifacts, directory).items():
                if name in changes.modes:
                    (directory / name).chmod(mode)
            different = {*changes.added, *changes.changed} - {*changes.modes}
            artifacts = [artifact for artifact in artifacts if str(artifact.path) in different]
            for artifact in artifacts:
                path = staging / artifact.path
                _make_folder(path.parent, artifact)
                files.write_new_file(path, artifact.data, mode=artifact.mode, durable=False)
            if not is_dir(directory):
                _keep_owner(staging, directory)
                staging.rename(directory)
                return changes
            for artifact in artifacts:
                final = directory / artifact.path
                new_folders = [folder for folder in final.parents if not exists(folder)]
                _make_folder(final.parent, artifact)
                (staging / artifact.path).replace(final)
                _keep_owner(min([final, *new_folders]), directory)
            for name in changes.removed:
                (directory / name).unlink(missing_ok=True)
                with suppress(OSError):  # the directories up to one that is not empty are removed
                    os.removedirs((directory / name).parent)
    return changes


@contextmanager
def _explain_other_file_system(directory: Path) -> Iterator[None]:
    """Explain why a file cannot be renamed from the staging directory to its place."""
    try:
        yield
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        raise ImagegenError(
            "cannot write: this directory, or a folder in it, is a mount point or a link to another"
            " file system",
            where=str(directory),
            hint="Mount or link the whole --output directory instead, then run the command again",
        ) from None


def warn_of_exposed_output(directory: Path) -> Iterator[Problem]:
    """Yield a warning if the file system of an output directory ignores the keys' modes."""
    if files.is_exposed(directory):
        message = f"{files.WITHOUT_MODES}: other users may be able to read keys"
        hint = "write to another file system instead, and copy only the files that you need"
        yield create_warning(str(directory), message, hint)


def _make_folder(folder: Path, artifact: Artifact) -> None:
    """Create the folder of an artifact. The cluster's directory around it stays private."""
    files.make_private_directory(folder)
    if artifact.is_public:
        with files.ignore_unsupported():
            folder.chmod(PUBLIC_DIRECTORY)


def _keep_owner(path: Path, directory: Path) -> None:
    """Give what root has added to a build to the owner of that build, who could not read it."""
    if os.geteuid() == 0:
        for build in (directory, directory.parent):
            if exists(build / MANIFEST):
                with suppress(PermissionError):  # a network share assigns the owner itself
                    copy_owner(build, path)
                return


def check_output_space(directory: Path, size: int) -> None:
    """Check that ``size`` bytes can be written to a cluster's directory."""
    with _explain_errors(directory):
        files.check_writable(directory, size)
