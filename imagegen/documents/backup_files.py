"""Render the files with which the members back up etcd and test the backups."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import fields
from pathlib import PurePosixPath
from shlex import quote
from urllib.parse import urlsplit

from imagegen.base.problems import ImagegenError, Problem, create_note
from imagegen.cluster.cluster import Cluster, format_url_host
from imagegen.documents import guest
from imagegen.documents.contents import Sources, list_timer_paths
from imagegen.documents.readback import parse_unit
from imagegen.etcd.ids import format_id
from imagegen.on_member.common.contract import BackupConfig
from imagegen.specification.model import BackupSpec, Retention

#: The path of each secret file on the members, by its setting.
SECRETS: Mapping[str, str] = {
    "password_file": guest.BACKUP_PASSWORD,
    "environment_file": guest.BACKUP_ENVIRONMENT,
    "ssh_key_file": guest.BACKUP_SSH_KEY,
    "ca_file": guest.BACKUP_CA,
}
GET_FILE_BACK = (
    "Get this file back from your safe copy, or from a member's /etc/imagegen. Do not create a new"
    " one: the repository would reject it"
)
SECRET_PATHS = (*SECRETS.values(), guest.BACKUP_KEY)
#: File names of all secrets, on the member and on the disk with its private keys.
SECRET_NAMES = frozenset(PurePosixPath(path).name for path in SECRET_PATHS)
_HOUR = 3600


def compose_sftp_command(backup: BackupSpec, key: str) -> str:
    """Return the command with which restic connects to an SFTP server; empty for others.

    restic itself cannot pass a key to ssh. Its two forms of an address are
    ``sftp:USER@HOST:PATH`` and ``sftp://USER@HOST:PORT/PATH``.
    """
    if not backup.repository.startswith("sftp:"):
        return ""
    url = urlsplit(backup.repository)
    login = url.path.partition(":")[0]
    if url.hostname:
        login = f"{url.username}@{url.hostname}" if url.username else url.hostname
    options = {
        "BatchMode": "yes",
        "HostKeyAlias": "backup",
        "KnownHostsCommand": f"/bin/echo backup {backup.ssh_host_key}",
        "Port": url.port,
    }
    words = [f"-o {quote(f'{name}={value}')}" for name, value in options.items() if value]
    return f"ssh -i {quote(key)} {' '.join(words)} {quote(login)} -s sftp"


def render_secret(path: str, sources: Sources) -> str | None:
    """Return a secret file for backups, if the spec has it."""
    if path == guest.BACKUP_KEY:
        client = _get_backup(sources).client
        return sources.pki.client_credentials[client].key_pem if client else None
    [setting] = (setting for setting in SECRETS if SECRETS[setting] == path)
    if path in list_missing_secrets(sources.cluster):
        message = f"{getattr(_get_backup(sources), setting)} is missing, empty or unreadable"
        raise ImagegenError(message, where=f"backup.{setting}", hint=GET_FILE_BACK)
    return sources.cluster.backup_secrets.get(setting) or None


def list_missing_secrets(cluster: Cluster) -> list[str]:
    """Return the members' paths for the files that the spec names, and this machine lacks."""
    named = (setting for setting in SECRETS if getattr(cluster.spec.backup, setting, None))
    return [SECRETS[setting] for setting in named if setting not in cluster.backup_secrets]


def render_certificate(sources: Sources) -> str | None:
    """Return the certificate of the client that makes backups, if the spec names one."""
    client = _get_backup(sources).client
    return sources.pki.client_credentials[client].certificate_pem if client else None


def render_config(sources: Sources) -> str:
    """Return the configuration of the backup program."""
    cluster, member, backup = sources.cluster, sources.member, _get_backup(sources)
    keep = {setting.name: getattr(backup.keep, setting.name) for setting in fields(backup.keep)}
    config: BackupConfig = {
        "cluster": cluster.name,
        "cluster_id": format_id(cluster.cluster_id),
        "member": member.name,
        "every": backup.interval,
        "keep": [f"--keep-{name}={count}" for name, count in keep.items() if count],
        # Members do not create a repository in a local directory: its share may not be mounted.
        "is_local": bool(backup.directory),
        "creates_repository": member.name == find_creator(cluster, backup),
        "ca_file": "$CREDENTIALS_DIRECTORY/repository-ca" if backup.ca_file else "",
        "sftp_command": compose_sftp_command(backup, "$CREDENTIALS_DIRECTORY/ssh-key"),
        "metrics": guest.METRICS,
    }
    return json.dumps(config, indent=1) + "\n"


def find_creator(cluster: Cluster, backup: BackupSpec) -> str | None:
    """Return the member that creates a missing repository without a request, if there is one.

    Two members would create two keys. A member that has joined later cannot tell a new repository
    from a lost one.
    """
    return None if backup.directory else find_first_member(cluster)


def find_first_member(cluster: Cluster) -> str | None:
    """Return the first member of the spec, unless it has joined later."""
    first = cluster.members[0]
    return None if cluster.joined(first) else first.name


def note_missing_creator(cluster: Cluster) -> Iterator[Problem]:
    """Yield a note if backups start only after the user has created their repository."""
    backup = cluster.spec.backup
    if backup and cluster.members and not find_creator(cluster, backup):
        command = "restic init" if backup.directory else "imagegen backup now SPEC --ssh"
        message = "the members do not create this repository automatically"
        yield create_note("backup.repository", message, f"If it is new, create it: {command}")


def note_frequent_backups(cluster: Cluster) -> Iterator[Problem]:
    """Yield a note if the storage needs room for many more backups than `keep` suggests."""
    backup = cluster.spec.backup
    if backup and backup.keep != Retention() and backup.interval < _HOUR:
        message = (
            "all backups of the last 24 hours also stay: about"
            f" {24 * _HOUR // backup.interval} with `every: {backup.every}`"
        )
        hint = "Check that the storage has room for them. Each takes at most the database's size"
        yield create_note("backup.keep", message, hint)


def render_service(sources: Sources) -> str:
    """Return the unit that makes and tests backups."""
    command = sources.cluster.spec.family.format_command(guest.BACKUP_PROGRAM)
    required = {"Service/User": "backup", "Service/ExecStart": command}
    return _render_unit(sources, "imagegen-backup.service.j2", required)


def render_timer(sources: Sources) -> str:
    """Return the timer for backups."""
    return _render_unit(sources, "imagegen-backup.timer.j2", {"Install/WantedBy": "timers.target"})


def _render_unit(sources: Sources, template: str, required: Mapping[str, str]) -> str:
    cluster, member, backup = sources.cluster, sources.member, _get_backup(sources)
    paths = cluster.credential_paths
    credentials = {
        "password": guest.BACKUP_PASSWORD,
        "ca": paths.ca,
        "certificate": guest.BACKUP_CERTIFICATE if backup.client else paths.server,
        "key": guest.BACKUP_KEY if backup.client else paths.server_key,
        **({"ssh-key": guest.BACKUP_SSH_KEY} if backup.ssh_key_file else {}),
        **({"repository-ca": guest.BACKUP_CA} if backup.ca_file else {}),
    }
    return sources.templates.render_checked(
        template,
        parse_unit,
        required,
        plan=backup,
        guest=list_timer_paths(cluster),
        interpreter=cluster.spec.family.interpreter,
        endpoint=f"https://{format_url_host(member.own_addresses[-1])}:{member.client_port}",
        credentials=credentials,
        directory=backup.directory,
        hidden=[cluster.data_directory, cluster.spec.etcd.wal_directory],
        minutes=max(1, min(30, backup.interval // 120)),
    )


def _get_backup(sources: Sources) -> BackupSpec:
    backup = sources.cluster.spec.backup
    assert backup  # tells mypy that these files are rendered only if the spec has backups
    return backup
