"""Give the operator of a virtual cluster an ssh with its own key and known hosts."""

from pathlib import Path

from tests.harness.namespaces.sshd import create_key

_CONFIG = """\
IdentityFile {folder}/key
IdentitiesOnly yes
UserKnownHostsFile {folder}/known-hosts
GlobalKnownHostsFile /dev/null
StrictHostKeyChecking accept-new
"""


def prepare_ssh(folder: Path) -> str:
    """Put an ``ssh`` into the directory of a build, and return its public key for the spec."""
    folder.mkdir(exist_ok=True)
    (folder / "ssh-config").write_text(_CONFIG.format(folder=folder))
    (folder / "ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F {folder}/ssh-config "$@"\n')
    (folder / "ssh").chmod(0o755)
    return create_key(folder / "key").strip()
