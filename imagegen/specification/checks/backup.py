"""Check the section `backup` together with other settings."""

from __future__ import annotations

import re
from collections.abc import Iterator

from imagegen.specification.distributions import get_family
from imagegen.specification.draft import Draft, SettingProblem, create_warning
from imagegen.specification.model import BackupSpec, Install


def check_backup(draft: Draft) -> Iterator[SettingProblem]:
    """Check that the members can connect to etcd and to the repository, and get restic."""
    backup, install = draft.get(BackupSpec, "backup"), draft.get(Install, "install")
    if backup is None:
        return
    distribution = draft.get(str, "distribution")
    if distribution == "ubuntu-22.04":
        message = (
            "needs restic 0.14 or newer on the members, but ubuntu-22.04 ships an older version"
        )
        hint = "put a newer restic into /usr/local/bin of the image, or use ubuntu-24.04 or newer"
        yield create_warning(("backup",), message, hint)
    if re.search(r"://[^/@]*:[^/@]*@", backup.repository):
        # This password would be in user-data even if `secrets` is split or external.
        hint = (
            "remove the password from the spec, and set RESTIC_REPOSITORY in `environment_file`"
            " to the URL with the password"
        )
        yield SettingProblem(("backup", "repository"), "contains a password", hint)
    clients = [name for _, name in draft.iterate(str, "clients", int, "name")]
    if backup.client and backup.client not in clients:
        hint = f"add it: `clients: [{{name: {backup.client}}}]`"
        yield SettingProblem(("backup", "client"), f"{backup.client} is not in `clients`", hint)
    for key in ("ssh_key_file", "ssh_host_key"):
        if backup.repository.startswith("sftp:") != bool(getattr(backup, key)):
            message = "is required for" if not getattr(backup, key) else "has no effect without"
            yield SettingProblem(("backup",), f"{key} {message} an SFTP repository")
    files = [file.name for file in install.bundled_files] if install else []
    has_apt = get_family(distribution).has_apt
    if has_apt and files and not any(name.startswith("restic_") for name in files):
        message = "does not contain restic, which backups need"
        hint = "add the restic package to the bundle, unless the image already has it"
        yield create_warning(("install", "bundle"), message, hint)
