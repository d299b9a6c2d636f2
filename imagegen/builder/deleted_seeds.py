"""Keep deleted seeds deleted, for ``build --refresh`` and for a restore in place.

Such a build leaves what a forced one leaves once these files are deleted again. So the manifest and
the store record all seeds, and other commands do not need to know how the last build was made.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any

from imagegen.base.paths import exists, list_matching
from imagegen.documents.output_names import SNAPSHOT_DISC, get_member_folder
from imagegen.session.artifacts import Artifact
from imagegen.session.session import OutputFiles
from imagegen.targets.terraform import ENDING, MODULE


def omit_deleted_seeds(
    files: OutputFiles, seeds: Sequence[Artifact], previous: Mapping[str, Any] | None
) -> OutputFiles:
    """Leave out the ``seeds`` that do not exist, except for new files of seeds that were kept.

    ``previous`` is the manifest of the last build, if the output has one.
    """
    directory, earlier = files.directory, _list_seed_files(previous)
    deleted = list_deleted_seeds(directory, previous)
    if earlier and not deleted:
        return files
    kept_folders = {path.parent for path in earlier} - {path.parent for path in deleted}
    if list_matching(directory / MODULE, f"*{ENDING}"):
        kept_folders.add(PurePosixPath(MODULE))  # Terraform destroys what its module lacks
    omitted = {
        seed.path
        for seed in seeds
        if seed.path.parent not in kept_folders and not exists(directory / seed.path)
    }
    return replace(files, artifacts=[item for item in files.artifacts if item.path not in omitted])


def omit_unneeded_seeds(
    files: OutputFiles,
    seeds: Sequence[Artifact],
    previous: Mapping[str, Any] | None,
    lost: Collection[str],
) -> OutputFiles:
    """Leave out the deleted seeds and a new snapshot.iso, which only ``lost`` members need."""
    needed = (MODULE, *map(get_member_folder, lost))
    others = [seed for seed in seeds if not any(map(seed.path.is_relative_to, needed))]
    files = omit_deleted_seeds(files, others, previous)
    if lost or exists(files.directory / SNAPSHOT_DISC):
        return files
    return replace(files, artifacts=[i for i in files.artifacts if str(i.path) != SNAPSHOT_DISC])


def list_deleted_seeds(directory: Path, manifest: Mapping[str, Any] | None) -> list[PurePosixPath]:
    """Return the members' files that a manifest lists, and that its directory lacks."""
    return [path for path in _list_seed_files(manifest) if not exists(directory / path)]


def _list_seed_files(manifest: Mapping[str, Any] | None) -> list[PurePosixPath]:
    members = manifest["members"] if manifest else ()
    return [PurePosixPath(name) for member in members for name in member["files"]]
