"""The files in an image, and the links between them, for any image format."""

from collections.abc import Iterator, Mapping
from dataclasses import field, replace
from datetime import datetime

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen

#: Maximum size of an image, in bytes, and of its files in each name space. The files of a
#: malicious image can be larger than the image, because their records may share bytes.
SIZE_LIMIT = 64 * 1024 * 1024

#: Maximum number of links in a path, as in Linux.
_LINK_LIMIT = 40


class SeedError(ImagegenError):
    """A seed that cannot be built, or an image that cannot be read as a seed."""


def create_damaged_error() -> SeedError:
    """Create the error for a damaged image."""
    return SeedError("the image is damaged or truncated", hint="build or copy it again")


def create_limit_error(what: str) -> SeedError:
    """Create the error for an image that may be valid, but exceeds a limit of imagegen."""
    return SeedError(f"too large to read: {what}", hint="pass a seed with fewer and smaller files")


@frozen
class ImageFile:
    """A regular file on a seed; ``name`` has a slash after each directory."""

    name: str
    modified: datetime | None
    content: bytes = field(repr=False)  # not in the repr, because it may contain private keys


@frozen
class SeedVolume:
    """The label, dates and files of an image, in each of its name spaces."""

    label: str
    #: The label in the boot sector of a FAT volume. Some tools write only this label.
    boot_label: str = ""
    created: datetime | None = None
    plain: tuple[ImageFile, ...]
    rock_ridge: tuple[ImageFile, ...] | None = None
    joliet: tuple[ImageFile, ...] | None = None
    is_fat: bool = False
    #: Whether the image is also a UDF volume; blkid then reports only UDF.
    udf: bool = False
    #: Whether the image has a later session, which a virtual drive does not show.
    later_session: bool = False

    @property
    def files(self) -> tuple[ImageFile, ...]:
        """Return the files with the names that Linux uses: Rock Ridge, else Joliet, else plain."""
        spaces = (self.rock_ridge, self.joliet, self.plain)
        return next(files for files in spaces if files is not None)

    def find(self, name: str) -> ImageFile | None:
        """Look up a file as a Linux guest would, ignoring case for Joliet names and in FAT."""
        folds = self.is_fat or self.files is self.joliet
        for file in self.files:
            if file.name == name or (folds and file.name.lower() == name):
                return file
        return None


def resolve_links(files: Mapping[str, ImageFile], links: Mapping[str, str]) -> Iterator[ImageFile]:
    """Yield the target of each link under the link's name. Skip links that are broken or leave
    the image.
    """
    for name in list(links)[:_LINK_LIMIT]:
        target = files.get(_follow_links(name, links))
        if target:
            yield replace(target, name=name)


def _follow_links(path: str, links: Mapping[str, str]) -> str:
    """Follow all links in a path. Return an empty path if a link leaves the image."""
    remaining, folders, followed = path.split("/")[::-1], list[str](), 0
    while remaining:
        part = remaining.pop()
        if part == "..":
            if not folders:
                return ""
            folders.pop()
        elif part not in ("", "."):
            folders.append(part)
            link = links.get("/".join(folders))
            if link is not None:
                followed += 1
                if followed > _LINK_LIMIT or link.startswith("/"):
                    return ""
                folders.pop()
                remaining += link.split("/")[::-1]
    return "/".join(folders)
