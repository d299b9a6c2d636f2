"""Render the files that user-data writes to a member."""

from __future__ import annotations

import base64
import posixpath
from collections.abc import Iterator, Mapping
from types import SimpleNamespace
from typing import TYPE_CHECKING

from cryptography import x509

from imagegen.base.problems import Problem, create_warning
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.backup_files import collect_backup_secrets
from imagegen.documents.env_file import parse_env
from imagegen.documents.member_timers import render_timer_files
from imagegen.documents.readback import parse_hosts, parse_unit
from imagegen.documents.templates import Templates
from imagegen.etcd.variables import list_named_files
from imagegen.pki.pem import convert_crl_to_der
from imagegen.specification.model import AptSource
from imagegen.specification.secrets import Secrets

if TYPE_CHECKING:
    from imagegen.pki.model import Pki

#: Values for the unit of an upstream release.
ETCD_SERVICE = {
    "etcd": guest.ETCD,
    "user": guest.ETCD_USER,
    "settings": guest.ETCD_DEFAULTS,
}


def collect_private_keys(cluster: Cluster, member: Member, pki: Pki) -> dict[str, str]:
    """Return a member's private keys by their paths, and its secrets for backups."""
    paths, credentials = cluster.credential_paths, pki.members[member.name]
    has_token_key = cluster.spec.authentication and pki.token_key
    return {
        # The key for tokens comes first, because etcd may start as soon as the peer's key exists.
        **({paths.token_key: pki.token_key} if has_token_key else {}),
        paths.server_key: credentials.server.key_pem,
        paths.peer_key: credentials.peer.key_pem,
        **collect_backup_secrets(cluster, pki),
    }


def compose_etcd_settings(cluster: Cluster, member: Member, pki: Pki) -> Mapping[str, str]:
    """Return a member's ETCD_ variables, including the CRLs that exist."""
    return cluster.settings(
        member,
        pki.peer_common_name,
        crl=pki.crl_pem is not None,
        peer_crl=pki.peer_crl_pem is not None,
    )


def check_named_files(settings: Mapping[str, str], files: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem for each file in etcd's settings that is missing or an invalid CRL.

    ``files`` has the contents of ``write_files``, as `get_file_text` returns them. A missing file
    is only a warning, because the image can contain it.
    """
    for name, path in list_named_files(settings):
        if path not in files:
            yield create_warning(
                name,
                f"{path} is not in write_files; without this file, etcd does not work",
                "add it to extra_user_data.write_files, unless your image contains it",
            )
        elif name.endswith("_CRL_FILE") and files[path] and not _is_crl(files[path]):
            yield Problem(
                where=name,
                what=f"{path} is not a CRL in DER format; etcd 3.6 or newer rejects all clients",
                hint="set `encoding: b64` and use the output of this command as the content: "
                "openssl crl -in CRL.pem -outform DER | base64 -w0",
            )


def _is_crl(encoded: str) -> bool:
    try:
        x509.load_der_x509_crl(base64.b64decode(encoded))
    except ValueError:
        return False
    return True


def render_guest_files(
    cluster: Cluster, member: Member, pki: Pki, templates: Templates, secrets: str
) -> dict[str, str]:
    """Return the content of each file by its path, except those of the first-boot program."""
    paths, credentials = cluster.credential_paths, pki.members[member.name]
    contents = {
        paths.ca: pki.ca.certificate_pem,
        paths.server: credentials.server.certificate_pem,
        paths.peer_ca: pki.peer_ca.certificate_pem,
        paths.peer: credentials.peer.certificate_pem,
    }
    if secrets == Secrets.EMBED:
        contents |= collect_private_keys(cluster, member, pki)
    for path, crl in ((cluster.crl_path, pki.crl_pem), (cluster.peer_crl_path, pki.peer_crl_pem)):
        if crl:
            contents[path] = base64.b64encode(convert_crl_to_der(crl)).decode()

    settings = compose_etcd_settings(cluster, member, pki)
    contents[guest.ETCD_DEFAULTS] = templates.render_checked(
        "etcd.env.j2", parse_env, settings, cluster=cluster, member=member, settings=settings
    )
    if cluster.spec.install.apt:
        for source in cluster.spec.install.apt.sources:
            contents |= _render_apt_source(source)

    hosts = _list_hosts(cluster, member)
    lines = {f"{address} {name}": None for address, names in hosts for name in names}
    contents[guest.HOSTS] = templates.render_checked(
        "hosts.j2", parse_hosts, lines, cluster=cluster, member=member, hosts=hosts
    )
    contents |= render_unit_files(cluster, member, templates, secrets)
    contents |= render_timer_files(cluster, member, pki, templates)
    return contents


def render_unit_files(
    cluster: Cluster,
    member: Member,
    templates: Templates,
    secrets: str,
    *,
    of_release: bool = False,
) -> dict[str, str]:
    """Return the member's units by their paths.

    With ``of_release``, the result includes a unit for upstream releases, even if the spec does not
    install one.
    """
    of_release = of_release or cluster.spec.install.release_version is not None
    context = {
        "cluster": cluster,
        "member": member,
        "disk": cluster.spec.data_disk,
        "finished": guest.get_finished_path(member.instance_id),
        "keys": _list_key_paths(cluster, member, secrets),
        "guest": SimpleNamespace(
            gate=get_gate(cluster),
            program="" if cluster.spec.is_plain else guest.PROGRAM,
            **ETCD_SERVICE,
        ),
        "written": _list_written_directories(cluster, of_release=of_release),
    }
    return {
        path: templates.render_checked(name, parse_unit, required, **context)
        for name, path, required in _list_units(cluster, member, secrets, of_release=of_release)
    }


def get_gate(cluster: Cluster) -> str:
    """Return the path without which etcd does not start, because its configuration is incomplete.

    Without the first-boot program, it is the private key that cloud-init writes last.
    """
    return cluster.credential_paths.peer_key if cluster.spec.is_plain else guest.GATE


def _render_apt_source(source: AptSource) -> dict[str, str]:
    """Return the files of an additional package source: its deb822 entry and its key.

    cloud-init's own `apt.sources` would need gnupg in the image.
    """
    key = guest.get_apt_key_path(source.name)
    fields = {
        "Types": "deb",
        "URIs": source.uri,
        "Suites": source.suite,
        "Components": " ".join(source.components),
        "Signed-By": key,
    }
    text = "".join(f"{name}: {value}\n" for name, value in fields.items() if value)
    return {guest.get_apt_source_path(source.name): text, key: source.key}


def _list_units(
    cluster: Cluster, member: Member, secrets: str, *, of_release: bool
) -> list[tuple[str, str, dict[str, str]]]:
    """Return each unit's template, its path on the member, and its required settings."""
    dropin = {
        "Unit/ConditionPathExists": get_gate(cluster),
        "Service/TimeoutStartSec": "infinity",
    }
    firstboot = {
        "Unit/ConditionPathExists": f"!{guest.get_finished_path(member.instance_id)}",
        "Service/ExecStart": f"{guest.PROGRAM} run",
    }
    units = [("etcd-dropin.conf.j2", guest.ETCD_DROPIN, dropin)]
    if not cluster.spec.is_plain:
        dropin["Service/ExecCondition"] = f"+{guest.PROGRAM} start-check"
        units.insert(0, ("imagegen-firstboot.service.j2", guest.FIRSTBOOT_UNIT, firstboot))
    if secrets != Secrets.EMBED:
        watch = {"Path/Unit": guest.FIRSTBOOT_UNIT.rpartition("/")[2]}
        units.append(("imagegen-keys.path.j2", guest.KEYS_UNIT, watch))
    if of_release:
        service = {
            "Service/Type": "notify",
            "Service/User": guest.ETCD_USER,
            "Service/EnvironmentFile": f"-{guest.ETCD_DEFAULTS}",
            "Service/ExecStart": guest.ETCD,
        }
        units.append(("etcd.service.j2", guest.ETCD_UNIT, service))
    if disk := cluster.spec.data_disk:
        dropin["Unit/RequiresMountsFor"] = disk.mount_point
        mount = {
            "Mount/What": f"/dev/disk/by-label/{disk.label}",
            "Mount/Where": disk.mount_point,
        }
        path = guest.get_unit_path(guest.get_mount_unit_name(disk.mount_point))
        units.append(("data-disk.mount.j2", path, mount))
    return units


def _list_written_directories(cluster: Cluster, *, of_release: bool) -> list[str]:
    """Return the directories that etcd writes to, if its unit makes all others read-only."""
    if cluster.spec.install.pinned_packages and not of_release:
        return []
    data, log = cluster.data_directory, cluster.spec.etcd.wal_directory
    # etcd creates the WAL next to its final path, and so needs the parent directory.
    return list(dict.fromkeys((data, posixpath.dirname(log)) if log else (data,)))


def _list_key_paths(cluster: Cluster, member: Member, secrets: str) -> list[str]:
    """Return the paths that appear on the member when its private keys arrive."""
    if secrets == Secrets.SPLIT:
        return [f"/dev/disk/by-label/{guest.get_keys_label(member.instance_id)}"]
    paths = cluster.credential_paths
    return list(dict.fromkeys((paths.server_key, paths.peer_key)))


def _list_hosts(cluster: Cluster, member: Member) -> list[tuple[str, tuple[str, ...]]]:
    # Leave out members that joined after this one, so that its documents do not change.
    included = {listed.name for listed in cluster.initial_members(member)}
    names: dict[str, tuple[str, ...]] = {}
    for listed in cluster.members:
        if listed.name in included:
            names[str(listed.plan.address)] = (listed.name, *listed.plan.dns_names)
    for entry in cluster.spec.hosts:
        address = str(entry.address)
        names[address] = (*names.get(address, ()), *entry.names)
    return list(names.items())
