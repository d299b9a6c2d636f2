"""Files that install etcd, pinned by their digests: upstream's archives, and packages.

A digest proves only that a file is the intended one, not that it is genuine. It is computed from
a file that the operator trusts, and never downloaded with the file. An archive's content is also
compared with its name.
"""

import gzip
import hashlib
import struct
import tarfile
import zlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from imagegen.base.problems import ImagegenError, Problem, explain_os_errors, raise_errors
from imagegen.base.user_files import open_regular_file
from imagegen.base.values import frozen
from imagegen.base.yaml import format_yaml_scalar
from imagegen.etcd.versions import EXAMPLE_RELEASE
from imagegen.media.iso_writer import DISC_LIMIT
from imagegen.specification.model import ARCHIVE_NAME, PACKAGE_NAME, Spec

#: ``e_machine`` of an ELF header (elf.h).
MACHINES = {62: "amd64", 183: "arm64"}
#: Debian packages are `ar` archives.
PACKAGE_MAGIC = b"!<arch>\ndebian-binary"


@frozen
class PinnedFile:
    """A file whose content matches its name."""

    path: Path
    sha256: str
    #: Version of a release archive; None for a package.
    version: str | None
    architecture: str


def pin_file(path: Path) -> PinnedFile:
    """Check a local file and compute its digest."""
    archive, package = ARCHIVE_NAME.fullmatch(path.name), PACKAGE_NAME.fullmatch(path.name)
    match = archive or package
    if match is None:
        raise ImagegenError(
            "does not have the file name of an etcd release archive or a Debian package",
            where=str(path),
            hint="keep the original name, such as "
            f"etcd-v{EXAMPLE_RELEASE}-linux-amd64.tar.gz or etcd-server_3.5.16-4_amd64.deb",
        )
    with explain_os_errors(path), open_regular_file(path) as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        is_package = file.read(len(PACKAGE_MAGIC)) == PACKAGE_MAGIC
    if archive:
        _check_archive(path, archive[2])
    elif not is_package:
        raise ImagegenError("is not a Debian package", where=str(path), hint="download it again")
    return PinnedFile(
        path=path,
        sha256=digest,
        version=archive[1] if archive else None,
        architecture=match[match.re.groups],
    )


def _check_archive(path: Path, architecture: str) -> None:
    """Check that the archive is complete, has upstream's layout, and has programs for this CPU."""
    top = path.name.removesuffix(".tar.gz")
    headers: dict[str, bytes] = {}
    try:
        with gzip.open(path) as packed, tarfile.open(fileobj=packed, mode="r|") as archive:
            for member in archive:
                file = archive.extractfile(member) if member.isfile() else None
                if file:
                    headers[member.name] = file.read(20)
            while packed.read(1 << 20):
                pass  # Read to the end, where gzip verifies its checksum.
    except (tarfile.TarError, EOFError, OSError, zlib.error) as error:
        message = f"is damaged or not an archive: {error}"
        raise ImagegenError(message, where=str(path), hint="download it again") from None
    for program in ("etcd", "etcdctl"):
        header = headers.get(f"{top}/{program}", b"")
        cpu = "not a Linux program" if header else "missing"
        if len(header) == 20 and header.startswith(b"\x7fELF"):
            (number,) = struct.unpack_from("<H", header, 18)
            cpu = MACHINES.get(number, f"for another CPU (ELF machine type {number})")
        if cpu != architecture:
            message = (
                f"the file name indicates an etcd release for {architecture}, but {top}/{program}"
                f" is {cpu}"
            )
            hint = "use the original archive from the etcd project, with its original name"
            raise ImagegenError(message, where=str(path), hint=hint)


def format_install_section(files: Sequence[PinnedFile], *, bundle: bool) -> str:
    """Return the `install` section of a spec for these files. Duplicates are ignored."""
    named = {file.path.name: file for file in files}
    for file in files:
        if file.sha256 != (duplicate := named[file.path.name]).sha256:
            what = f"has the same name as {duplicate.path}, but different content"
            raise ImagegenError(what, where=str(file.path), hint="pass only one of them")
    files = tuple(named.values())
    versions = {file.version for file in files}
    if len(versions) > 1:
        names = ", ".join(sorted(version or "packages" for version in versions))
        message = f"cannot pin these together: {names}"
        raise ImagegenError(
            message, hint="pass either the archives of a single release, or only packages"
        )
    [version] = versions
    if version is None or bundle:
        entries = ({"file": str(file.path), "sha256": file.sha256} for file in files)
        lines = [f"    - {format_yaml_scalar(entry)}\n" for entry in entries]
        return "install:\n  mode: bundle\n  bundle:\n" + "".join(lines)
    digests = "".join(f'      {file.architecture}: "{file.sha256}"\n' for file in files)
    return (
        f'install:\n  mode: release\n  release:\n    version: "{version}"\n    sha256:\n{digests}'
    )


def check_bundle(spec: Spec, directory: Path) -> Iterator[Problem]:
    """Check the files of a bundle. ``directory`` contains the spec."""
    size = 0
    for index, file in enumerate(spec.install.bundled_files):
        where = f"install.bundle[{index}]"
        try:
            pinned = pin_file(directory / file.file)
        except ImagegenError as error:
            [problem] = error.problems
            yield Problem(where=f"{where}: {problem.where}", what=problem.what, hint=problem.hint)
            continue
        size += pinned.path.stat().st_size
        if pinned.sha256 != file.sha256:
            message = f"has SHA-256 {pinned.sha256}, but the spec requires {file.sha256}"
            hint = (
                "download the file again. Or, if you trust this copy, run `imagegen pin` again and"
                " update the spec"
            )
            yield Problem(where=f"{where}: {pinned.path}", what=message, hint=hint)
    if size > DISC_LIMIT:
        message = f"the files total {size:,} bytes; a seed holds at most {DISC_LIMIT:,}"
        hint = "list only files for the members' architecture, or use `mode: release` with a mirror"
        yield Problem(where="install.bundle", what=message, hint=hint)


def read_bundle(spec: Spec, directory: Path) -> Mapping[str, bytes]:
    """Return the content of a bundle's files by their names on a seed."""
    files = {file.name: file for file in spec.install.bundled_files}
    contents = {name: (directory / file.file).read_bytes() for name, file in files.items()}
    raise_errors(
        Problem(where=str(directory / file.file), what="changed during the build")
        for name, file in files.items()
        if hashlib.sha256(contents[name]).hexdigest() != file.sha256
    )
    return contents
