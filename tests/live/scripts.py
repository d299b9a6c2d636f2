"""Run imagegen's scripts on simulated members.

The real scripts run in tests/real_etcd/test_renewal.py, test_apply.py and test_upgrade.py.
"""

from __future__ import annotations

from pathlib import Path

import yaml

from imagegen.base.yaml import LOADER
from imagegen.day2.member_update import MemberUpdate
from imagegen.documents import guest
from imagegen.documents.member_files import FileKind
from imagegen.etcd.advisories import ALARMS_SKIP_CHECKS
from imagegen.etcd.versions import Version
from imagegen.inspection.seed.write_files import decode_content
from tests.live.simulated import Server, Simulated, is_trusted


def install_seed(server: Server, folder: Path) -> None:
    """Give a simulated machine the settings and certificates of its seed."""
    document = yaml.load((folder / "user-data").read_text(), LOADER)
    server.files = {
        entry["path"]: decode_content(entry)
        for entry in document["write_files"]
        if entry["path"].startswith("/etc/")
    }


def has_valid_peer_certificate(server: Server) -> bool:
    return is_trusted(
        server.read_certificate("ETCD_PEER_CERT_FILE"),
        server.read_certificate("ETCD_PEER_TRUSTED_CA_FILE"),
    )


def restart(cluster: Simulated, server: Server) -> None:
    """Restart etcd. It then connects to the others only if its peer certificate is valid."""
    cluster.stop(server.name)
    server.connected = has_valid_peer_certificate(server)
    cluster.start(server.name)
    cluster.pass_time(10)


def run_script(cluster: Simulated, server: Server, script: MemberUpdate | Version) -> str:
    """Install what a script contains: files and settings, or a release of etcd.

    Return the reason if it refuses to restart etcd, or if etcd is unhealthy afterwards.
    """
    if isinstance(script, Version):
        if reason := find_restart_risk(cluster, server, is_upgrade=True):
            return reason
        server.version = str(script)
        restart(cluster, server)
        return find_failure(cluster, server)
    new = script.render_files()
    files = server.files | {f.path: f.data for f in new if f.file.kind is FileKind.CERTIFICATE}
    cas = {item.path: item.data for item in new if item.file.kind is FileKind.CA}
    settings = {k: v for k, v in (server.settings | script.settings).items() if v}
    old_cas = (server.read_certificate(f"ETCD_{role}TRUSTED_CA_FILE") for role in ("", "PEER_"))
    has_expired = bool(cas) and not all(is_trusted(ca, ca) for ca in old_cas)
    must_restart = (
        settings != server.settings
        or any(files[path] != content for path, content in cas.items())
        or FileKind.KEY in script.kinds
    )
    reason = find_restart_risk(cluster, server) if must_restart and not has_expired else ""
    if reason:
        return reason
    lines = (f'{name}="{value}"\n' for name, value in settings.items())
    server.files = files | cas | {guest.ETCD_DEFAULTS: "".join(lines).encode()}
    if must_restart:
        restart(cluster, server)
        if has_expired:
            return ""  # it waits for the other members
    elif not server.connected and has_valid_peer_certificate(server):
        server.connected = True  # etcd reads its certificate at each handshake
        cluster.pass_time(10)
    return find_failure(cluster, server) if script.may_restart(new) else ""


def find_restart_risk(cluster: Simulated, server: Server, *, is_upgrade: bool = False) -> str:
    """Return why a script refuses to restart this member; empty if it may."""
    is_unsafe = is_upgrade or ALARMS_SKIP_CHECKS.affects(Version.parse(server.version), ())
    if cluster.state.alarms and is_unsafe:
        return (
            "an alarm is raised. Disarm it as `imagegen status SPEC` describes, then run this "
            "script again"
        )
    listed = {member.member_id for member in cluster.state.voters}
    down = listed - {server.member_id} - {other.member_id for other in cluster.voting}
    return "another member is unhealthy; fix it first" if down or not cluster.leader else ""


def find_failure(cluster: Simulated, server: Server) -> str:
    """Return why a script fails after its last step: it waits until etcd is healthy."""
    return "" if cluster.leader and server in cluster.together else "etcd is unhealthy"
