"""Render the files with which the members back up etcd and test the backups."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import fields
from pathlib import PurePosixPath
from shlex import quote
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from imagegen.cluster.cluster import Cluster, Member, format_url_host
from imagegen.documents import guest
from imagegen.documents.readback import parse_unit
from imagegen.documents.templates import Templates
from imagegen.etcd.ids import format_id
from imagegen.specification.model import BackupPlan

if TYPE_CHECKING:
    from imagegen.pki.model import Pki

#: The path of each secret file on the members, by its setting.
SECRETS: Mapping[str, str] = {
    "password_file": guest.BACKUP_PASSWORD,
    "environment_file": guest.BACKUP_ENVIRONMENT,
    "ssh_key_file": guest.BACKUP_SSH_KEY,
}
#: File names of all secrets, on the member and on the disk with its private keys.
SECRET_NAMES = frozenset(PurePosixPath(path).name for path in (*SECRETS.values(), guest.BACKUP_KEY))


def collect_backup_secrets(cluster: Cluster, pki: Pki) -> dict[str, str]:
    """Return the secret files for backups by their paths; none if the spec has no backups."""
    secrets = {SECRETS[setting]: text for setting, text in cluster.backup_secrets.items()}
    if cluster.spec.backup and cluster.spec.backup.client:
        secrets[guest.BACKUP_KEY] = pki.client_credentials[cluster.spec.backup.client].key_pem
    return secrets


def compose_sftp_command(plan: BackupPlan, key: str) -> str:
    """Return the command with which restic connects to an SFTP server; empty for others.

    restic itself cannot pass a key to ssh. Its two forms of an address are
    ``sftp:USER@HOST:PATH`` and ``sftp://USER@HOST:PORT/PATH``.
    """
    if not plan.repository.startswith("sftp:"):
        return ""
    url = urlsplit(plan.repository)
    login = url.path.partition(":")[0]
    if url.hostname:
        login = f"{url.username}@{url.hostname}" if url.username else url.hostname
    options = {
        "BatchMode": "yes",
        "HostKeyAlias": "backup",
        "KnownHostsCommand": f"/bin/echo backup {plan.ssh_host_key}",
        "Port": url.port,
    }
    words = [f"-o {quote(f'{name}={value}')}" for name, value in options.items() if value]
    return f"ssh -i {quote(key)} {' '.join(words)} {quote(login)} -s sftp"


def render_backup_files(
    cluster: Cluster, member: Member, pki: Pki, templates: Templates
) -> dict[str, str]:
    """Return the files for backups by their paths, except the secret ones."""
    plan, paths = cluster.spec.backup, cluster.credential_paths
    assert plan  # tells mypy that the spec has backups
    keep = {setting.name: getattr(plan.keep, setting.name) for setting in fields(plan.keep)}
    address = format_url_host(member.own_addresses[-1])
    directory = plan.repository.removeprefix("local:")
    directory = directory if directory.startswith("/") else ""
    config = {
        "cluster": cluster.name,
        "cluster_id": format_id(cluster.cluster_id),
        "member": member.name,
        "every": plan.interval,
        "keep": [f"--keep-{name}={count}" for name, count in keep.items() if count],
        # Members do not create a repository in a local directory: its share may not be mounted.
        "creates_repository": not directory and member.name == cluster.members[0].name,
        "sftp_command": compose_sftp_command(plan, "$CREDENTIALS_DIRECTORY/ssh-key"),
        "metrics": guest.METRICS,
    }
    files = {
        guest.BACKUP_PROGRAM: templates.text("backup.py"),
        guest.BACKUP_CONFIG: json.dumps(config, indent=1) + "\n",
    }
    certificate, key = paths.server, paths.server_key
    if plan.client:
        certificate, key = guest.BACKUP_CERTIFICATE, guest.BACKUP_KEY
        files[certificate] = pki.client_credentials[plan.client].certificate_pem
    context = {
        "plan": plan,
        "guest": guest,
        "endpoint": f"https://{address}:{member.client_port}",
        "credentials": {
            "password": guest.BACKUP_PASSWORD,
            "ca": paths.ca,
            "certificate": certificate,
            "key": key,
            **({"ssh-key": guest.BACKUP_SSH_KEY} if plan.ssh_key_file else {}),
        },
        "directory": directory,
        "hidden": [cluster.data_directory, cluster.spec.etcd.wal_directory],
        "minutes": max(1, min(30, plan.interval // 120)),
    }
    units = {
        guest.BACKUP_SERVICE: {"Service/User": "backup", "Service/ExecStart": guest.BACKUP_PROGRAM},
        guest.BACKUP_TIMER: {"Install/WantedBy": "timers.target"},
    }
    for path, required in units.items():
        name = f"{path.rpartition('/')[2]}.j2"
        files[path] = templates.render_checked(name, parse_unit, required, **context)
    return files
