"""imagegen.inspection.output_directory reports each fault in the output, and nothing else."""

import base64
import gzip
import json
import re
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from imagegen.inspection.member_documents import MemberDocuments
from imagegen.inspection.output_directory import check_output
from imagegen.media.iso_writer import build_image
from imagegen.pki.model import SERVER_AUTH
from imagegen.pki.pem import encode_private_key
from tests.conftest import NOW
from tests.inspection.tree import SPEC, Tree, issue_certificate, issue_other_pki

LONG_AGO = NOW - timedelta(days=400)


def add_key_iso(tree: Tree) -> None:
    path = tree.path("a/keys.iso")
    path.touch(mode=0o600)
    path.write_bytes(build_image({"server-key.pem": b"another"}, when=NOW, label="keys"))


@dataclass(frozen=True)
class Fault:
    """A damage to an output directory, and patterns for the problem that it must cause.

    ``also`` has patterns for further problems with the same cause. There must be no others.
    """

    damage: Callable[[Tree], object]
    message: str
    also: tuple[str, ...] = ()
    #: Whether to rebuild manifest and seeds, so that wrong digests do not reveal the fault.
    sealed: bool = True
    secrets: str = "embed"


def edit(name: str, old: str, new: str) -> Callable[[Tree], object]:
    return lambda tree: tree.edit(name, old, new)


def change_setting(old: str, new: str) -> Callable[[Tree], object]:
    return edit("a/user-data", f"ETCD_{old}\n", f"ETCD_{new}\n")


def change_file(name: str, change: Callable[[bytes], bytes]) -> Callable[[Tree], object]:
    return lambda tree: tree.path(name).write_bytes(change(tree.path(name).read_bytes()))


def reissue(**facts: Any) -> Callable[[Tree], object]:
    return lambda tree: tree.replace("/etc/etcd/server.pem", issue_certificate(tree, **facts))


def use_weak_key(tree: Tree) -> None:
    key = rsa.generate_private_key(65537, 1024)
    tree.replace("/etc/etcd/server-key.pem", encode_private_key(key))
    tree.replace("/etc/etcd/server.pem", issue_certificate(tree, key=key))


def swap(first: str, second: str) -> Callable[[Tree], object]:
    def rename_both(tree: Tree) -> None:
        first_path, second_path = tree.path(first), tree.path(second)
        first_path.rename(first_path.with_name("kept"))
        second_path.rename(first_path)
        first_path.with_name("kept").rename(second_path)

    return rename_both


def get_member(document: dict[str, Any], index: int = 0) -> dict[str, Any]:
    entry: dict[str, Any] = document["members"][index]
    return entry


def change_manifest(change: Callable[[dict[str, Any]], object]) -> Callable[[Tree], object]:
    return lambda tree: tree.change_manifest(change)


def change_seed(
    change: Callable[[dict[str, bytes]], object], *, label: str = "cidata"
) -> Callable[[Tree], object]:
    return lambda tree: tree.change_seed(change, label=label)


def change_key_iso(
    change: Callable[[dict[str, bytes]], object], *, label: str = ""
) -> Callable[[Tree], object]:
    return lambda tree: tree.change_key_iso(change, label=label)


def change_user_data(change: Callable[[dict[str, Any]], object]) -> Callable[[Tree], object]:
    def change_document(tree: Tree) -> None:
        document = tree.user_data
        change(document)
        tree.write_user_data(document)

    return change_document


def copy_from_b(path: str) -> Callable[[Tree], object]:
    return lambda tree: tree.replace(path, tree.read_file(path, of="b"))


def use_other_ca(tree: Tree) -> None:
    """Replace the credentials of member a and of the client with those of another store."""
    pki = issue_other_pki()
    for path, text in {
        "/etc/etcd/ca.pem": pki.ca.certificate_pem,
        "/etc/etcd/server.pem": pki.members["a"].server.certificate_pem,
        "/etc/etcd/server-key.pem": pki.members["a"].server.key_pem,
    }.items():
        tree.replace(path, text)
    for name, text in {
        "ca": pki.ca.certificate_pem,
        "client": pki.client.certificate_pem,
        "client-key": pki.client.key_pem,
    }.items():
        tree.path(f"client/{name}.pem").write_text(text)


def rename_to_upper_case(files: dict[str, bytes]) -> None:
    files["USER-DATA"] = files.pop("user-data")


def find_file(ending: str) -> Callable[[dict[str, Any]], Any]:
    def select(document: dict[str, Any]) -> Any:
        return next(f for f in document["write_files"] if f["path"].endswith(ending))

    return select


def truncate(data: bytes) -> bytes:
    return data[:40000]


CHANGED = "was changed after the build"
NEXT_TO_IT = "next to the image"
FAULTS = {
    # files and their modes
    "file readable by others": Fault(
        lambda t: t.path("a/user-data").chmod(0o644), "user-data: has mode 0644"
    ),
    "directory open to others": Fault(lambda t: t.path("a").chmod(0o755), "has mode 0755"),
    "file open to the group alone": Fault(
        lambda t: t.path("client/client-key.pem").chmod(0o640), "has mode 0640"
    ),
    "symbolic link": Fault(
        lambda t: [
            t.path("a/user-data").rename(t.path("a").parent.parent / "elsewhere"),
            t.path("a/user-data").symlink_to("../../elsewhere"),
        ],
        "is a symbolic link",
        also=("elsewhere: is not in the manifest",),
        sealed=False,
    ),
    "edited user-data": Fault(
        change_file("a/user-data", lambda d: d + b"# mine\n"), f"user-data: {CHANGED}",
        also=(f"user-data .* {NEXT_TO_IT}",), sealed=False,
    ),
    "missing meta-data": Fault(
        lambda t: t.path("b/meta-data").unlink(),
        "meta-data: cannot be read: No such file",
        also=("local-hostname is not set", "the instance-id differs"),
        sealed=False,
    ),
    "missing seed": Fault(
        lambda t: t.path("b/seed.iso").unlink(), "seed.iso: cannot be read", sealed=False
    ),
    "file that nobody knows": Fault(
        lambda t: t.path("b/notes").touch(0o600), "notes: is not in the manifest", sealed=False
    ),
    # the manifest
    "manifest without members": Fault(
        lambda t: t.path("manifest.json").write_text("{}"),
        "manifest.json: .* manifest", sealed=False,
    ),
    "truncated manifest": Fault(
        change_file("manifest.json", lambda d: d[:-9]), "manifest.json: is truncated", sealed=False
    ),
    "manifest of another cluster ID": Fault(
        change_manifest(lambda d: d.update(cluster_id="1")),
        "a/user-data: cluster_id is .* 1 in the manifest",
        also=("b/user-data: cluster_id", "c/user-data: cluster_id"),
    ),
    "manifest of another token": Fault(
        change_manifest(lambda d: d.update(token="t")),
        "a/user-data: the token is .* t in the manifest",
        also=("b/user-data: the token", "c/user-data: the token"),
    ),
    "member listed twice": Fault(
        change_manifest(lambda d: d["members"].append(d["members"][0])),
        "lists a twice", sealed=False
    ),
    "manifest with another address": Fault(
        change_manifest(lambda d: get_member(d).update(peer_url="https://10.0.0.9:2380")),
        "peer_url is .* https://10.0.0.9:2380 in the manifest",
    ),
    "manifest of earlier certificates": Fault(
        change_manifest(lambda d: get_member(d)["certificates"].pop()),
        "peer.pem: the serial number", sealed=False,
    ),
    # seeds
    "seeds swapped": Fault(
        swap("a/seed.iso", "b/seed.iso"), f"a/seed.iso: user-data .* {NEXT_TO_IT}",
        also=(NEXT_TO_IT, f"a/seed.iso: {CHANGED}", f"b/seed.iso: {CHANGED}"), sealed=False,
    ),
    "truncated seed": Fault(
        change_file("a/seed.iso", truncate), "seed.iso: .*truncated",
        also=(CHANGED,), sealed=False,
    ),
    "seed that is none": Fault(
        change_file("a/seed.iso", lambda _: b"#cloud-config\n"), "neither an ISO 9660 nor",
        also=(CHANGED,), sealed=False,
    ),
    "other label": Fault(
        change_seed(lambda files: None, label="seed"), "the volume label is seed",
        also=(CHANGED,), sealed=False,
    ),
    "upper-cased names": Fault(
        change_seed(rename_to_upper_case), "user-data is missing.*USER-DATA",
        also=(CHANGED,), sealed=False,
    ),
    "seed without meta-data": Fault(
        change_seed(lambda files: files.pop("meta-data")), "meta-data is missing",
        also=(CHANGED,), sealed=False,
    ),
    "seed without network-config": Fault(
        change_seed(lambda files: files.pop("network-config")),
        "seed.iso: does not contain network-config",
        also=(CHANGED,), sealed=False,
    ),
    # how documents are written
    "byte order mark": Fault(
        change_file("a/user-data", lambda d: b"\xef\xbb\xbf" + d), "a byte order mark comes before"
    ),
    "byte order mark in meta-data": Fault(
        change_file("a/meta-data", lambda d: b"\xef\xbb\xbf" + d), "begins with a byte order mark"
    ),
    "CR LF": Fault(
        change_file("a/user-data", lambda d: d.replace(b"\n", b"\r\n")),
        "user-data: has CR LF",
    ),
    "UTF-16": Fault(
        change_file("a/user-data", lambda d: d.decode().encode("utf-16")), "UTF-16 text",
        also=("the serial number",),
    ),
    "Latin-1": Fault(
        change_file("a/user-data", lambda d: d + "# höst\n".encode("latin-1")), "not UTF-8 text"
    ),
    # Compressed data may contain CR LF by chance, which is not a line end.
    "compressed twice": Fault(
        change_file(
            "a/user-data",
            lambda d: gzip.compress(gzip.compress(d.replace(b"\n", b"\r\n"), compresslevel=0)),
        ),
        "compressed twice",
    ),
    "base64": Fault(change_file("a/user-data", base64.b64encode), "base64, which NoCloud does not"),
    "empty user-data": Fault(
        change_file("a/user-data", lambda _: b""), "empty: cloud-init does nothing",
        also=("member.json is not in write_files",),
    ),
    "no header": Fault(
        change_file("a/user-data", lambda d: d.partition(b"\n")[2].partition(b"\n")[2]), "header"
    ),
    "space in the header": Fault(
        edit("a/user-data", "#cloud-config", "# cloud-config"), "a space within the header"
    ),
    "jinja header": Fault(
        change_file("a/user-data", lambda d: b"## template: jinja\n" + d), "a Jinja template"
    ),
    "tab in YAML": Fault(
        edit("a/user-data", "hostname:", "\thostname:"), "not valid YAML: cloud-init ignores all"
    ),
    "key twice": Fault(
        change_file("a/user-data", lambda d: d + b"hostname: a\n"), "duplicate key"
    ),
    "seed of another tool": Fault(
        change_file("a/user-data", lambda _: b"#cloud-config\nhostname: a\n"),
        "member.json is not in write_files",
    ),
    "mode without quotes": Fault(
        edit("a/user-data", 'permissions: "0600"', "permissions: 600"),
        "600 without quotes is read as decimal", also=("600 without quotes",),
    ),
    "key readable by everyone": Fault(
        edit("a/user-data", 'permissions: "0600"', 'permissions: "0644"'),
        "permissions: all users can read", also=("all users can read",),
    ),
    "owner that does not exist yet": Fault(
        change_user_data(lambda d: find_file("peer-key.pem")(d).update(owner="etcd:etcd")),
        "etcd may not exist yet",
    ),
    "file twice": Fault(
        change_user_data(lambda d: d["write_files"].append(find_file("/etc/hosts")(d))),
        r"/etc/hosts .*: write_files\[\d+\], and write_files\[",
    ),
    "file below the data disk": Fault(
        edit("a/user-data", '"data_disk": null', '"data_disk": {"mount_point": "/etc/etcd"}'),
        "data disk .*/etc/etcd.*/etc/etcd/ca.pem",
    ),
    "file below a mount of cloud-init's": Fault(
        change_user_data(lambda d: d.update(mounts=[["/dev/vdc", "/usr/local"]])),
        "/usr/local.* /usr/local/lib/imagegen/install-etcd.sh",
    ),
    "file where a directory is": Fault(
        change_user_data(lambda d: d["write_files"].append({"path": "/etc/etcd", "content": "x"})),
        r"/etc/etcd .*write_files\[\d+\].* directory",
    ),
    "file over what first boot makes": Fault(
        change_user_data(
            lambda d: d["write_files"].append({"path": "/var/lib/imagegen/etcd-may-start"})
        ),
        "/var/lib/imagegen/etcd-may-start ",
    ),
    "no start of first boot": Fault(
        change_user_data(lambda d: d["runcmd"].pop()),
        "runcmd does not start imagegen-firstboot.service"
    ),
    "runcmd that is no command": Fault(
        change_user_data(lambda d: d["runcmd"].append({"echo a": "b"})), "not a string or a list"
    ),
    "no first-boot program": Fault(
        lambda t: t.replace("/usr/local/lib/imagegen/firstboot", None),
        "imagegen/firstboot is not in write_files",
    ),
    "no gate for etcd": Fault(
        edit("a/user-data", "ConditionPathExists=/var/lib/imagegen/etcd-may-start", ""),
        "10-imagegen.conf .* ConditionPathExists",
    ),
    "no start check": Fault(
        edit("a/user-data", "ExecCondition=", "#ExecCondition="),
        "10-imagegen.conf .* ExecCondition"
    ),
    "another host name": Fault(
        edit("a/user-data", 'hostname: a', 'hostname: z'), "user-data: hostname is 'z'"
    ),
    "member.json damaged": Fault(
        edit("a/user-data", '"cluster": "c",', '"cluster": "c"'), "member.json is not valid JSON"
    ),
    "member.json of something else": Fault(
        lambda t: t.replace("/etc/imagegen/member.json", '{"a": 1}'),
        "member.json is not a first-boot"
    ),
    # the settings of etcd
    "name not in the cluster": Fault(
        change_setting("NAME=a", "NAME=z"), "ETCD_NAME 'z' is not in ETCD_INITIAL_CLUSTER"
    ),
    "another member's name": Fault(
        change_setting("NAME=a", "NAME=b"), "ETCD_NAME is 'b', .* 'a'",
        also=("ETCD_INITIAL_ADVERTISE_PEER_URLS",),
    ),
    "another token": Fault(
        lambda t: t.edit("a/user-data", "CLUSTER_TOKEN=", "CLUSTER_TOKEN=x"),
        "the token is x", also=("cluster ID derived from", "ETCD_INITIAL_CLUSTER_TOKEN differs"),
    ),
    "other initial cluster": Fault(
        edit("a/user-data", ",c=https://10.0.0.3:2380", ""),
        "ETCD_INITIAL_CLUSTER differs", also=("cluster ID derived from",),
    ),
    "moved data directory": Fault(
        change_setting("DATA_DIR=/var/lib/etcd", "DATA_DIR=/srv"), "ETCD_DATA_DIR is '/srv'"
    ),
    "joining instead of bootstrapping": Fault(
        change_setting("INITIAL_CLUSTER_STATE=new", "INITIAL_CLUSTER_STATE=existing"),
        "ETCD_INITIAL_CLUSTER_STATE is 'existing'",
    ),
    "advertised elsewhere": Fault(
        change_setting("ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379",
                "ADVERTISE_CLIENT_URLS=https://10.0.0.9:2379"),
        "ETCD_ADVERTISE_CLIENT_URLS is 'https://10.0.0.9:2379'",
    ),
    "clients without certificates": Fault(
        change_setting("CLIENT_CERT_AUTH=true", "CLIENT_CERT_AUTH=false"),
        "ETCD_CLIENT_CERT_AUTH is not true",
    ),
    "peers without certificates": Fault(
        change_setting("PEER_CLIENT_CERT_AUTH=true", "PEER_CLIENT_CERT_AUTH=false"),
        "ETCD_PEER_CLIENT_CERT_AUTH is not true",
    ),
    "plain HTTP": Fault(
        edit("a/user-data", ",https://127.0.0.1:2379", ",http://127.0.0.1:2379"),
        "ETCD_LISTEN_CLIENT_URLS .* https",
    ),
    "an election that ends before a heartbeat": Fault(
        change_setting("ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379",
                "ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379\n      ETCD_ELECTION_TIMEOUT=100"),
        "ETCD_ELECTION_TIMEOUT, ETCD_HEARTBEAT_INTERVAL: ",
    ),
    "a setting that no etcd knows": Fault(
        change_setting("ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379",
                "ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379\n      ETCD_SNAPSHOT_CONT=100"),
        "ETCD_SNAPSHOT_CONT: etcd does not support this variable",
    ),
    "a key that nobody brings": Fault(
        change_setting("ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379",
                "ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379\n"
                "      ETCD_AUTH_TOKEN=jwt,priv-key=/etc/jwt.key,sign-method=ES256"),
        "ETCD_AUTH_TOKEN: /etc/jwt.key is not in write_files",
    ),
    "a setting that loses data": Fault(
        change_setting("ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379",
                "ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379\n      ETCD_UNSAFE_NO_FSYNC=true"),
        "ETCD_UNSAFE_NO_FSYNC: refused",
    ),
    "CA of clients for peers": Fault(
        change_setting("PEER_TRUSTED_CA_FILE=/etc/etcd/peer-ca.pem",
                "PEER_TRUSTED_CA_FILE=/etc/etcd/ca.pem"),
        "ETCD_PEER_TRUSTED_CA_FILE is '/etc/etcd/ca.pem'",
    ),
    # certificates
    "expired leaf": Fault(reissue(begin=LONG_AGO), "server.pem: .* 2026-08-23"),
    "leaf not valid yet": Fault(
        reissue(begin=NOW + timedelta(days=1)), "server.pem: .* 2026-12-02"
    ),
    "leaf about to end": Fault(reissue(days=20), "server.pem: .* 2026-12-21"),
    "wrong EKU": Fault(reissue(usages=(SERVER_AUTH,)),
        "server.pem: .* clientAuth"),
    "missing SAN": Fault(reissue(address="10.0.0.9"), "server.pem: .* 10.0.0.1 .*subject"),
    "no SAN at all": Fault(reissue(address=None), "server.pem: .* 10.0.0.1"),
    "key usage without signatures": Fault(
        reissue(signing=False), "server.pem: .* digitalSignature"
    ),
    "CA as a leaf": Fault(reissue(authority=True), "server.pem: .*CA:TRUE",
        also=("CA's private key",)),
    "weak key": Fault(use_weak_key, "server.pem: .* RSA .*1024 bits"),
    "certificates swapped within a member": Fault(
        lambda t: t.replace("/etc/etcd/server.pem", t.read_file("/etc/etcd/peer.pem")),
        "server.pem: .* signed by", also=("server.pem: .* private key",),
    ),
    "another member's certificate": Fault(
        copy_from_b("/etc/etcd/server.pem"), "a/user-data: /etc/etcd/server.pem: .* private key",
        also=("server.pem: .* 10.0.0.1",),
    ),
    "another member's key": Fault(
        copy_from_b("/etc/etcd/server-key.pem"), "members/b: has the same private key as a",
        also=("server.pem: .* private key",),
    ),
    "certificate damaged": Fault(
        lambda t: t.replace(
            "/etc/etcd/server.pem", t.read_file("/etc/etcd/server.pem").replace("\nMII", "\nAAA")
        ),
        "server.pem: .* certificate", also=("unreadable certificate",),
    ),
    "certificate missing": Fault(
        lambda t: t.replace("/etc/etcd/server.pem", None), "server.pem is not in write_files",
        also=("ETCD_CERT_FILE: /etc/etcd/server.pem is not",),
    ),
    "key missing": Fault(
        lambda t: t.replace("/etc/etcd/peer-key.pem", None), "peer-key.pem is not in write_files",
        also=("ETCD_PEER_KEY_FILE: /etc/etcd/peer-key.pem is not",),
    ),
    "CAs swapped": Fault(
        lambda t: t.replace("/etc/etcd/peer-ca.pem", t.read_file("/etc/etcd/ca.pem")),
        "peer.pem: .* signed by", also=("the peer CA differs",),
    ),
    "CA of the same name": Fault(
        lambda t: t.replace("/etc/etcd/peer-ca.pem", issue_other_pki().peer_ca.certificate_pem),
        "peer.pem: .* a different CA", also=("the peer CA differs",),
    ),
    "member of another store": Fault(
        use_other_ca, "b/user-data: the client CA differs",
        also=("c/user-data: the client CA", "ca.pem: is not the CA that issued b's"),
    ),
    "key of a CA in a seed": Fault(
        lambda t: t.replace("/etc/hosts", (t.pki / "c/client-ca-key.pem").read_text()),
        "CA's private key .* member a", also=("all users can read",),
    ),
    # the documents for cloud-init
    "instance-id twice": Fault(
        lambda t: shutil.copy(t.path("a/meta-data"), t.path("b/meta-data")),
        "b/meta-data: has the same instance-id as member a",
        also=("the instance-id differs", "local-hostname is 'a'"),
    ),
    "no instance-id": Fault(
        edit("a/meta-data", "instance-id:", "instance:"),
        "a/meta-data: no instance-id",
        also=("the instance-id differs",),
    ),
    "another instance-id": Fault(
        edit("a/meta-data", "-g1", "-g2"), "a/meta-data: the instance-id differs"
    ),
    "another local-hostname": Fault(
        edit("a/meta-data", 'local-hostname: "a"', 'local-hostname: "z"'), "local-hostname is 'z'"
    ),
    "meta-data is a list": Fault(
        change_file("a/meta-data", lambda _: b"- a\n"), "meta-data.*: not a mapping",
        also=("no instance-id",),
    ),
    "another address": Fault(
        edit("a/network-config", "10.0.0.1/24", "10.0.0.9/24"),
        "network-config: does not configure 10.0.0.1"
    ),
    "listen address that something else adds": Fault(
        edit("a/user-data", '"addresses": [', '"addresses": ["10.0.0.77", '),
        "network-config: does not configure 10.0.0.77",
    ),
    "MAC without quotes": Fault(
        edit("a/network-config", "'52:54:00:00:00:01'", "52:54:00:00:00:01"),
        "this MAC address as a number",
    ),
    "network of an unknown version": Fault(
        edit("a/network-config", "version: 1", "version: 3"), "the version must be 1 or 2"
    ),
    # clients
    "client CA missing": Fault(
        lambda t: t.path("client/ca.pem").unlink(), "client/ca.pem: is missing"
    ),
    "client's key missing": Fault(
        lambda t: t.path("client/backup-key.pem").unlink(), "backup-key.pem: is missing"
    ),
    "client's certificates swapped": Fault(
        swap("client/client.pem", "client/backup.pem"),
        "client.pem: .* private key",
        also=("backup.pem: .* private key",),
    ),
    "client CA of another cluster": Fault(
        lambda t: t.path("client/ca.pem").write_text(issue_other_pki().ca.certificate_pem),
        "client/ca.pem: is not the CA that issued a's server certificate",
    ),
    # keys outside of user-data
    "key ISO without a key": Fault(
        change_key_iso(lambda files: files.pop("peer-key.pem")),
        "keys.iso: .* peer-key.pem",
        secrets="split",
    ),
    "key ISO with a wrong key": Fault(
        change_key_iso(lambda files: files.update({"server-key.pem": files["peer-key.pem"]})),
        "/etc/etcd/server.pem: .* private key", secrets="split",
    ),
    "key ISO with an additional key": Fault(
        change_key_iso(lambda files: files.update({"ca-key.pem": b"x"})),
        "keys.iso: contains ca-key.pem",
        secrets="split",
    ),
    "key ISO with another label": Fault(
        change_key_iso(lambda files: None, label="keys"),
        "keys.iso: the volume label is keys, .* keys-",
        secrets="split",
    ),
    "key ISOs swapped": Fault(
        swap("a/keys.iso", "b/keys.iso"), "a/keys.iso: the volume label is keys-",
        also=("b/keys.iso: the volume label is", "(server|peer).pem: .* private key"),
        secrets="split",
    ),
    "key also in user-data": Fault(
        lambda t: t.write_user_data(
            t.user_data
            | {"write_files": [*t.user_data["write_files"],
                {"path": "/etc/etcd/peer-key.pem", "permissions": "0600",
                 "content": (t.pki / "c/members/a/peer-key.pem").read_text()}]}
        ),
        "peer-key.pem is in user-data", secrets="split",
    ),
    "key ISO in addition to keys in user-data": Fault(
        add_key_iso, "keys.iso: server-key.pem differs",
    ),
    "key file missing": Fault(
        lambda t: t.path("a/keys/server-key.pem").unlink(),
        "a/keys: .* server-key.pem", secrets="external",
    ),
}  # fmt: skip


@pytest.fixture(scope="module")
def trees(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Build a cluster for each setting of `secrets`, and return their directories."""
    directories = {}
    for secrets in ("embed", "split", "external"):
        directories[secrets] = tmp_path_factory.mktemp(secrets)
        Tree.build(directories[secrets], secrets=secrets)
    return directories


@pytest.mark.sampled(6)
@pytest.mark.parametrize("name", FAULTS)
def test_a_fault_is_found(name: str, trees: dict[str, Path], tmp_path: Path) -> None:
    """Each fault causes the expected problems, each with a hint, and no others."""
    fault = FAULTS[name]
    shutil.copytree(trees[fault.secrets], tmp_path / "copy", symlinks=True)
    tree = Tree(tmp_path / "copy")
    fault.damage(tree)
    if fault.sealed:
        tree.update_digests()
    problems = tree.check()
    findings = [f"{p.where.removeprefix(str(tree.base))}: {p.what}" for p in problems]
    for pattern in (fault.message, *fault.also):
        assert any(re.search(pattern, line) for line in findings), (pattern, findings)
    for line in findings:
        assert any(re.search(pattern, line) for pattern in (fault.message, *fault.also)), line
    assert all(problem.hint for problem in problems)
    assert "PRIVATE KEY" not in "".join(map(str, problems))


def test_each_fault_has_its_own_message() -> None:
    """Otherwise one problem could be mistaken for another."""
    assert len(FAULTS) >= 40
    assert len({fault.message for fault in FAULTS.values()}) == len(FAULTS)


ODD_VALUES = (None, 7, "https://[", [None], {"a": None})


def replace_parts(value: object, *, depth: int = 3) -> Iterator[Any]:
    """Yield copies of ``value`` in which one part is removed or replaced with an odd value."""
    if isinstance(value, dict) and depth:
        for key, item in value.items():
            yield {name: remaining for name, remaining in value.items() if name != key}
            yield from (
                value | {key: odd} for odd in (*ODD_VALUES, *replace_parts(item, depth=depth - 1))
            )
    elif isinstance(value, list) and depth:
        for odd in (*ODD_VALUES, *(replace_parts(value[0], depth=depth - 1) if value else ())):
            yield [odd, *value[1:]]


@pytest.mark.programs
def test_odd_values_cause_problems_instead_of_exceptions(
    trees: dict[str, Path], tmp_path: Path
) -> None:
    """The odd values are in member.json, user-data and the manifest."""
    shutil.copytree(trees["split"], tmp_path / "copy", symlinks=True)
    tree = Tree(tmp_path / "copy")
    path = "/etc/imagegen/member.json"
    settings = json.loads(tree.read_file(path))
    user_data = tree.user_data
    manifest = json.loads(tree.path("manifest.json").read_text())
    for odd in replace_parts(manifest, depth=2):
        tree.path("manifest.json").write_text(json.dumps(odd))
        tree.check()
    tree.path("manifest.json").write_text(json.dumps(manifest))
    documents = [user_data | {key: odd} for key in user_data for odd in ODD_VALUES]
    for odd in replace_parts(settings, depth=2):
        files = [{"path": path, "content": json.dumps(odd)}]
        other_files = [file for file in user_data["write_files"] if file["path"] != path]
        documents.append(user_data | {"write_files": [*other_files, *files]})
    for document in documents:
        text = b"#cloud-config\n" + json.dumps(document).encode()
        member = MemberDocuments.read("user-data", text)
        assert all(problem.hint for problem in member.find_problems(NOW))
        assert isinstance(member.list_serials(), dict)
    for document in documents[::20]:
        tree.write_user_data(document)
        tree.check()


def test_leftovers_of_a_killed_build_are_reported(trees: dict[str, Path], tmp_path: Path) -> None:
    """Incomplete output may contain keys, and is not checked as a cluster."""
    shutil.copytree(trees["embed"] / "out", tmp_path / "out")
    shutil.copytree(tmp_path / "out/c", tmp_path / "out/.c.partial")
    [problem] = check_output(tmp_path / "out", now=NOW)
    assert problem.where.endswith(".c.partial")
    assert "interrupted" in problem.what


@pytest.mark.slow
def test_parallel_jobs_find_the_same_problems(trees: dict[str, Path], tmp_path: Path) -> None:
    """The order is the same as well."""
    for number in range(4):
        shutil.copytree(trees["embed"] / "out/c", tmp_path / f"out/c{number}")
    (tmp_path / "out/c1/members/a/seed.iso").unlink()
    (tmp_path / "out/c3/members/b/seed.iso").unlink()
    problems = check_output(tmp_path / "out", now=NOW)
    assert len({problem.where for problem in problems}) == 2
    assert check_output(tmp_path / "out", now=NOW, jobs=2) == problems


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "more",
    [
        "pki: {directory: /var/lib/etcd/pki}\n",
        "extra_user_data: {write_files: [{path: /srv/etcd/a, content: x}]}\n"
        "etcd: {data_directory: /srv/etcd}\n",
    ],
)
def test_files_in_the_data_directory_are_accepted(more: str, tmp_path: Path) -> None:
    """First boot allows user-data to write files below etcd's data directory."""
    assert Tree.build(tmp_path, SPEC + more).check() == []


@pytest.mark.parametrize("secrets", ["embed", "split"])
def test_members_may_share_the_key_for_tokens(secrets, tmp_path):
    release = f'{{version: "3.7.5", sha256: {{amd64: {"a" * 64}}}}}'
    more = f"authentication: true\ninstall: {{mode: release, release: {release}}}\n"
    assert Tree.build(tmp_path, f"{SPEC}{more}secrets: {secrets}\n").check() == []


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("hostname: ", "fqdn: ", "hostname is not set, but the member name is a"),
        ("ETCD_NAME=a\n", "ETCD_NAME=b\n", "member is b, but a in the manifest"),
        ("10.0.0.3:2380\n", "10.0.0.4:2380\n", "cluster_id is .* in the manifest"),
        ("ConditionPathExists=", "#", "is missing the line ConditionPathExists="),
        ("restart --no-block etcd", "status etcd", "runcmd does not start etcd.service"),
        ("-----BEGIN PRIVATE KEY", "-----BEGIN", "server.pem: is not PEM"),
    ],
)
def test_plain_user_data_is_checked(tmp_path, old, new, message):
    """Accept the output without the first-boot program, and report the same faults in it."""
    tree = Tree.build(tmp_path, f"{SPEC}first_boot: plain\n")
    assert not check_output(tree.base, now=NOW)
    tree.edit("a/user-data", old, new)
    tree.update_digests()
    problems = list(map(str, check_output(tree.base, now=NOW)))
    assert any(re.search(message, problem) for problem in problems), problems
