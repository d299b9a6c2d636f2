"""Machines that are already running, and get a script instead of a seed."""

from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.output_names import INSTALL_SCRIPT
from imagegen.targets.target import (
    EXISTING,
    Addressing,
    KeysDisk,
    Payload,
    PayloadOptions,
    Proof,
    Target,
)


def package(documents: NodeDocuments, _: PayloadOptions) -> Payload:
    """Return the member's script."""
    script = documents.render_install_script().encode()
    return Payload(files={f"{documents.folder}/{INSTALL_SCRIPT}": script})


TARGETS = (
    Target(
        name=EXISTING,
        output=f"members/NAME/{INSTALL_SCRIPT}, a script for a machine that is running",
        encoding="plain text",
        instructions=f"run members/NAME/{INSTALL_SCRIPT} with sh, as root on the member's machine"
        "{% if data_disk %}, which needs a blank data disk{% endif %}",
        seed_removal="if you have copied install.sh to a machine, delete it there",
        addressing=Addressing.BY_PLATFORM,
        keys_disk=KeysDisk.IMPOSSIBLE,
        source="https://www.freedesktop.org/software/systemd/man/latest/os-release.html",
        package=package,
        proof=Proof.BOOTED,
    ),
)
