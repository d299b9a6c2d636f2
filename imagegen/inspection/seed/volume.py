"""Check whether cloud-init finds a seed: its file system, label and required files."""

from collections.abc import Container, Iterable, Sequence

from imagegen.inspection.seed.findings import Findings, sanitize_text
from imagegen.inspection.seed.source import guess_document
from imagegen.media.nocloud import LABELS, NOCLOUD, REQUIRED
from imagegen.media.seed_files import SeedVolume

_WITH_EXTENSIONS = "genisoimage -joliet -rock"


def check_volume(seed: SeedVolume, findings: Findings, labels: Sequence[str] = LABELS) -> None:
    """Report why NoCloud would not find the seed, or some of its files."""
    if seed.udf:
        findings.add_error(
            "the image is also a UDF volume, but cloud-init reads only ISO 9660 and FAT",
            f"build the seed without UDF: {_WITH_EXTENSIONS}",
        )
    # cloud-init honours the label in the boot sector of a FAT volume only in lower case.
    if seed.label not in labels and seed.boot_label != labels[0]:
        findings.add_error(
            f"the volume label is {sanitize_text(seed.label) or 'empty'}, "
            f"but cloud-init looks for {' or '.join(labels)}",
            f"build the seed with the volume label {labels[0]}, or change the expected label in"
            " the VM image (datasource: NoCloud: fs_label)",
        )
    present = {name for name in NOCLOUD if seed.find(name)}
    is_plain = not seed.is_fat and seed.rock_ridge is None and seed.joliet is None
    check_required(present, [file.name for file in seed.files], findings, is_plain=is_plain)
    if is_plain and not present:  # some programs write such names without an extension
        findings.add_warning(
            "the volume has neither Rock Ridge nor Joliet extensions, so it cannot store file"
            " names such as user-data",
            f"build the seed with both: {_WITH_EXTENSIONS}",
        )
    _check_versions(seed, findings)


def check_required(
    present: Container[str], names: Iterable[str], findings: Findings, *, is_plain: bool = False
) -> None:
    """Report missing documents, and files whose names are similar to them.

    ``is_plain`` means that the volume cannot have names such as user-data.
    """
    similar = {guess_document(name): sanitize_text(name) for name in names if name not in present}
    for document in NOCLOUD:
        if document in present:
            continue
        if document in similar:
            message = f"{document} is missing; cloud-init does not recognize {similar[document]}"
            hint = f"rename it to {document}"
            if "/" in similar[document]:
                hint = f"move it to the root directory of the seed, and name it {document}"
            elif is_plain:
                hint = (
                    f"rename the file to {document}, and rebuild the ISO with Rock Ridge and Joliet"
                    f" extensions: {_WITH_EXTENSIONS}"
                )
            add_finding = findings.add_error if document in REQUIRED else findings.add_warning
            add_finding(message, hint)
        elif document in REQUIRED:
            findings.add_error(
                f"{document} is missing: cloud-init ignores a seed without it",
                f"add {document} to the seed's root directory; an empty file is enough",
            )


def _check_versions(seed: SeedVolume, findings: Findings) -> None:
    """Report later sessions, and files that differ between Rock Ridge and Joliet."""
    if seed.later_session:
        findings.add_warning(
            "this is a multi-session ISO: virtual drives read the first session, but physical"
            " drives read the last. Only the first was checked",
            "rebuild the seed as a single-session ISO",
        )
    joliet = {file.name: file.content for file in seed.joliet or ()}
    for file in seed.rock_ridge or ():
        joliet_content = joliet.get(file.name)
        if joliet_content and joliet_content != file.content:  # Joliet stores links as empty files
            findings.at(sanitize_text(file.name)).add_warning(
                "the Rock Ridge and Joliet copies of this file differ; Linux uses the Rock Ridge"
                " copy",
                "rebuild the seed",
            )
