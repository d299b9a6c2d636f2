"""NoCloud seeds: ISO 9660 images with a member's documents for cloud-init.

Labels and names of documents: docs.cloud-init.io, reference/datasources/nocloud.
"""

from collections.abc import Mapping
from datetime import datetime

from imagegen.media.iso_writer import build_image
from imagegen.media.seed_files import SIZE_LIMIT, SeedError

#: The volume labels that cloud-init looks for, unless `fs_label` in its settings differs.
LABELS = ("cidata", "CIDATA")
REQUIRED = ("user-data", "meta-data")

#: All files that NoCloud reads.
NOCLOUD = (*REQUIRED, "network-config", "vendor-data")
_DOCUMENTS_LIMIT = SIZE_LIMIT // 2


def build_seed(
    files: Mapping[str, bytes],
    *,
    when: datetime,
    label: str = "cidata",
    bundle: Mapping[str, bytes] | None = None,
) -> bytes:
    """Build a NoCloud seed from a member's documents; see :func:`build_image`.

    ``bundle`` has additional files for the member, which cloud-init ignores.
    """
    missing, unknown = set(REQUIRED) - files.keys(), files.keys() - set(NOCLOUD)
    if missing:
        message = f"cloud-init ignores a seed without {min(missing)}"
        raise SeedError(message, hint="add it, even if empty")
    if unknown:
        message = f"{min(unknown)!r} is not a file that NoCloud reads"
        raise SeedError(message, hint=f"use {', '.join(NOCLOUD)}")
    if sum(map(len, files.values())) > _DOCUMENTS_LIMIT:
        raise SeedError(
            f"the cloud-init documents total more than {_DOCUMENTS_LIMIT} bytes",
            hint="download large files at boot instead of embedding them",
        )
    return build_image({**(bundle or {}), **files}, when=when, label=label)
