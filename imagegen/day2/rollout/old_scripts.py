"""Render the script templates of imagegen 0.2.0, with the variables that they had then.

They are used only if the user has one of its programs: see `old_programs`.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from imagegen._version import __version__
from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.day2.rollout.member_update import MemberUpdate
from imagegen.documents import guest
from imagegen.documents.contents import MachineSources
from imagegen.documents.firstboot_config import compose_tls_config
from imagegen.documents.member_files import TIMER_SECTIONS, FileKind, RenderedFile
from imagegen.documents.old_programs import load_script_programs
from imagegen.pki.pem import KEY_ENDING

#: The programs that a script runs, besides the first-boot program.
APPLY_PROGRAMS = ("ask_member.py", "etcd_unit.py")
UPGRADE_PROGRAMS = ("ask_member.py", "etcd_log.py", "etcd_unit.py", "upgrade.py")


def render_old_upgrade_script(sources: MachineSources, config: Mapping[str, Any]) -> str:
    """Render upgrade.sh.j2."""
    firstboot, programs = load_script_programs(sources.templates, UPGRADE_PROGRAMS)
    return sources.templates.render(
        "upgrade.sh.j2",
        release=sources.cluster.spec.install.release_version,
        version=__version__,
        cluster=sources.cluster,
        member=sources.member,
        config=json.dumps(config, indent=1) + "\n",
        programs=programs,
        firstboot=firstboot,
    )


def render_old_apply_script(update: MemberUpdate, files: Sequence[RenderedFile]) -> str:
    """Render apply.sh.j2."""
    cluster, templates = update.sources.cluster, update.sources.templates
    by_kind = {kind: [item for item in files if item.file.kind is kind] for kind in FileKind}
    pairs = [
        _describe_pair(update, item, by_kind[FileKind.KEY])
        for item in by_kind[FileKind.CERTIFICATE]
    ]
    pki, paths = update.sources.pki, cluster.credential_paths
    ca_names = {paths.ca: pki.ca.name, paths.peer_ca: pki.peer_ca.name}
    cas = [
        SimpleNamespace(name=ca_names[item.path], path=item.path, certificate_pem=item.encoded)
        for item in by_kind[FileKind.CA]
    ]
    crls = [
        SimpleNamespace(
            name="client-crl" if item.path == cluster.crl_path else "peer-crl",
            path=item.path,
            ca_path=item.file.ca,
            base64=base64.encodebytes(item.data).decode(),
        )
        for item in by_kind[FileKind.CRL]
    ]
    # The script connects to the members with its new files, which it knows by these names.
    new = {ca.path: f"{ca.name}.pem" for ca in cas}
    new |= {pair.certificate_path: f"{pair.name}.pem" for pair in pairs}
    new |= {pair.key_path: f"{pair.name}{KEY_ENDING}" for pair in pairs if pair.new_key_pem}
    tls = {use: new.get(path, path) for use, path in compose_tls_config(cluster).items()}
    firstboot, programs = load_script_programs(templates, APPLY_PROGRAMS)
    return templates.render(
        "apply.sh.j2",
        purpose=update.purpose,
        version=__version__,
        cluster=cluster,
        member=update.sources.member,
        guest=guest,
        tls=json.dumps(tls, indent=1) + "\n",
        pairs=pairs,
        cas=cas,
        crls=crls,
        settings=update.settings,
        known_settings=update.known_settings,
        timers=_describe_timers(update, files) if update.has_timers else None,
        token_key=TOKEN_KEY if by_kind[FileKind.TOKEN_KEY] else "",
        new_keys=bool(by_kind[FileKind.KEY]),
        program=firstboot,
        programs=programs,
        restarts=update.may_restart(files),
    )


def _describe_pair(
    update: MemberUpdate, certificate: RenderedFile, keys: Sequence[RenderedFile]
) -> SimpleNamespace:
    urls = update.list_served_urls(certificate.path)
    role = "server" if "client" in urls else "peer"
    return SimpleNamespace(
        name="member" if update.sources.cluster.one_credential else role,
        certificate_path=certificate.path,
        key_path=certificate.file.key,
        ca_path=certificate.file.ca,
        urls=urls,
        certificate_pem=certificate.encoded,
        new_key_pem=next((key.encoded for key in keys if key.path == certificate.file.key), None),
    )


def _describe_timers(update: MemberUpdate, files: Sequence[RenderedFile]) -> SimpleNamespace:
    own = [item for item in files if item.file.section in TIMER_SECTIONS]
    return SimpleNamespace(
        files=[(item.file, item.data.decode()) for item in own if not item.file.is_secret],
        secrets={item.path: item.encoded for item in own if item.file.is_secret},
        obsolete=update.list_obsolete_paths(files),
        units=guest.list_timers(item.path for item in own),
    )
