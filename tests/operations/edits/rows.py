"""An edit for each row of imagegen.specification.outcomes."""

import copy
from dataclasses import dataclass, field
from typing import Any

from tests.harness.simulation.machine import PACKAGED_VERSION
from tests.helpers.own_certificates import CA, name_files

SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBv3yIYAWYpXjCtHbIVUFxIrgvLBTUBMyOBMfCDdeDFR"
#: The test writes this archive, and replaces the digest.
ARCHIVE = {"file": "etcd-v3.5.37-linux-amd64.tar.gz", "sha256": "0" * 64}


@dataclass(frozen=True)
class Edit:
    """The new value of a setting. Keys are paths, in which a list stands for its last entry."""

    value: object
    #: The settings with which the cluster was built, and those that change with this one.
    before: dict[str, Any] = field(default_factory=dict)
    also: dict[str, Any] = field(default_factory=dict)


def change(spec: dict[str, Any], values: dict[str, Any]) -> None:
    """Set values by their paths. None removes a setting."""
    for path, value in values.items():
        *sections, name = path.split(".")
        owner = spec
        for section in sections:
            owner = owner.setdefault(section, {})
            owner = owner[-1] if isinstance(owner, list) else owner
        if value is None:
            del owner[name]
        else:
            owner[name] = copy.deepcopy(value)


def pin(version: str) -> dict[str, Any]:
    return {"version": version, "sha256": {"amd64": "a" * 64}}


_REST = {"backup": {"repository": "rest:https://192.0.2.1/a", "password_file": "password"}}
_SFTP = {
    "backup": {
        "repository": "sftp:backup@192.0.2.1:/a",
        "password_file": "password",
        "ssh_key_file": "ssh-key",
        "ssh_host_key": SSH_KEY,
    }
}
_APP = {"clients": [{"name": "app"}]}
_RELEASE = {"install": {"mode": "release", "release": pin("3.5.37")}}
_USERS = _APP | _RELEASE | {"authentication": True}
_NIC = {"members.nics": [{"interface": "e1", "addresses": ["10.30.0.3/24"]}]}
_DISK = {"data_disk": {"device": "/dev/disk/by-id/virtio-etcd"}}
_LAB = {"pki": {"layout": "lab", "imports": {"ca": CA}}}
_EACH = {name: {"server": name_files(name)} for name in "abc"}
_SHARED = {
    "pki": {
        "layout": "shared",
        "allow_shared_key": True,
        "imports": {"ca": CA, "shared": name_files("shared")},
    }
}
_TWO_CAS = {"pki.imports": {"ca": CA, "peer_ca": name_files("peer-ca")}}
_FINISHED = {
    "pki.imports": {
        "ca_certificate": "ca.pem",
        "peer_ca_certificate": "peer-ca.pem",
        "client": name_files("client"),
        "members": {n: {"server": name_files(n), "peer": name_files(f"{n}-peer")} for n in "abc"},
    }
}
_OWN_NETWORK = {"version": 2, "ethernets": {"e0": {"addresses": ["192.0.2.13/25"]}}}

EDITS = {
    "format": Edit(1),
    "cluster": Edit("other"),
    "token": Edit("another-token"),
    "domain": Edit("example.org"),
    "client_endpoints": Edit(["etcd.example.org"]),
    "distribution": Edit("debian-13", before={"distribution": "debian-12"}),
    "network": Edit({"prefix": 24, "mtu": 1400}),
    "bootstrap_until": Edit("2099-01-01T00:00:00Z"),
    "targets": Edit(["nocloud-iso", "qemu"]),
    "first_boot": Edit("plain"),
    "after_boot": Edit("scrub"),
    "secrets": Edit("split"),
    "extra_user_data": Edit({"timezone": "Asia/Tokyo"}),
    "templates": Edit("templates"),
    "ssh_authorized_keys": Edit([SSH_KEY]),
    "users": Edit([{"name": "operator", "ssh_authorized_keys": [SSH_KEY]}]),
    "users.ssh_authorized_keys": Edit([SSH_KEY], before={"users": [{"name": "operator"}]}),
    "ssh": Edit({"user": "debian", "port": 22}),
    "ntp": Edit({"servers": ["192.0.2.1"]}),
    "hosts": Edit([{"address": "192.0.2.1", "names": ["gateway"]}]),
    "authentication": Edit(True, before=_RELEASE),
    "members.name": Edit("z"),
    "members.address": Edit("192.0.2.99"),
    "members.peer_address": Edit("10.30.0.3", before=_NIC),
    "members.client_address": Edit("10.30.0.3", before=_NIC),
    "members.ssh_address": Edit("203.0.113.7"),
    "members.dns_names": Edit(["c.example.org"]),
    "members.extra_addresses": Edit(["192.0.2.99"]),
    "members.mac": Edit("52:54:00:00:00:03"),
    "members.interface": Edit("e9"),
    "members.prefix": Edit(25),
    "members.gateway": Edit("192.0.2.2"),
    "members.nics": Edit(_NIC["members.nics"]),
    "members.network_config": Edit(_OWN_NETWORK, also={"members.interface": None}),
    "members.generation": Edit(2),
    "etcd.version": Edit("3.6", before=_RELEASE, also={"install.release": pin("3.6.18")}),
    "etcd.data_directory": Edit("/srv/etcd"),
    "etcd.wal_directory": Edit("/var/lib/etcd/wal"),
    "etcd.client_port": Edit(2479),
    "etcd.peer_port": Edit(2480),
    "etcd.listen": Edit("any"),
    "etcd.heartbeat_interval_ms": Edit(150),
    "etcd.election_timeout_ms": Edit(2000),
    "etcd.quota": Edit("4GiB"),
    "etcd.auto_compaction": Edit("1h"),
    "etcd.metrics": Edit({"port": 2381}),
    "etcd.metrics_url": Edit("http://127.0.0.1:2381"),
    "etcd.settings": Edit({"ETCD_LOG_LEVEL": "warn"}),
    "install.mode": Edit("release", also={"install.release": pin("3.5.37")}),
    "install.release": Edit(pin("3.6.18"), before=_RELEASE),
    "install.bundle": Edit([ARCHIVE], also={"install.mode": "bundle"}),
    "install.packages": Edit([f"etcd-server={PACKAGED_VERSION}-1", "etcd-client"]),
    "install.extra_packages": Edit(["tcpdump"]),
    "install.hold": Edit(False),
    "install.seed_label": Edit("own-label", before={"install.mode": "preinstalled"}),
    "install.minimum_version": Edit("3.5.10"),
    "install.apt": Edit({"mirror": "http://mirror.example.org/debian"}),
    "data_disk.device": Edit("/dev/disk/by-id/virtio-other", before=_DISK),
    "data_disk.label": Edit("other", before=_DISK),
    "data_disk.mount_point": Edit("/srv/etcd", before=_DISK),
    "pki.layout": Edit(
        "lab", before=_SHARED, also={"pki.allow_shared_key": None, "pki.imports.shared": None}
    ),
    "pki.allow_shared_key": Edit(False),
    "pki.algorithm": Edit("ecdsa-p384"),
    "pki.ca_days": Edit(2000),
    "pki.leaf_days": Edit(397),
    "pki.directory": Edit("/etc/etcd/pki"),
    "pki.files": Edit({"server": "server.crt", "peer_key": "peer.key", "ca": "ca.crt"}),
    "pki.imports.ca": Edit(name_files("other-ca"), before=_LAB),
    "pki.imports.peer_ca": Edit(name_files("other-ca"), before=_TWO_CAS),
    "pki.imports.ca_certificate": Edit("other-ca.pem", before=_FINISHED),
    "pki.imports.peer_ca_certificate": Edit("other-ca.pem", before=_FINISHED),
    "pki.imports.members": Edit(_EACH, before=_LAB),
    "pki.imports.shared": Edit(name_files("new"), before=_SHARED),
    "pki.imports.client": Edit(name_files("client"), before=_LAB),
    "clients.name": Edit("other", before=_APP),
    "clients.common_name": Edit("other", before=_APP),
    "clients.days": Edit(90, before=_APP),
    "clients.for": Edit("patroni", before=_USERS),
    "clients.access": Edit("root", before=_USERS),
    "clients.grants": Edit([{"prefix": "/app/", "access": "read"}], before=_USERS),
    "clients.password": Edit(True, before=_USERS),
    "backup.repository": Edit("rest:https://192.0.2.1/b", before=_REST),
    "backup.password_file": Edit("other-password", before=_REST),
    "backup.environment_file": Edit("environment", before=_REST),
    "backup.ca_file": Edit("other-ca.pem", before=_REST),
    "backup.ssh_key_file": Edit("other-ssh-key", before=_SFTP),
    "backup.ssh_host_key": Edit(SSH_KEY.replace("DFR", "DFS"), before=_SFTP),
    "backup.client": Edit("app", before=_REST | _APP),
    "backup.every": Edit("1h", before=_REST),
    "backup.keep": Edit({"daily": 7}, before=_REST),
    "renewal.url": Edit("https://www.example.org/etcd"),
}
