"""Compare an old and a new member for each kind of client. `adopt` must name each difference."""

import json
from pathlib import Path

import pytest

from tests.helpers.kinds import list_kinds
from tests.real_etcd.old_cluster import (
    FIRST_URL,
    NAMES,
    NEW_ADDRESSES,
    OLD_ADDRESSES,
    Move,
    add_machines,
    create_password_certificate,
    enable_authentication,
    list_commands,
    sign,
)

pytestmark = pytest.mark.etcd

LOGIN = "--user root --password-file root-password"
ANONYMOUS = "anonymous-clients"
GATEWAY = "json-gateway"
#: The warning that must name a kind of client, if only old members serve it.
WARNINGS = {
    "password": ANONYMOUS,
    "gateway with a password": ANONYMOUS,
    "gateway with both": GATEWAY,
    "second port": "other-client-url",
}
#: The settings of old members, and the kinds of client that only they serve.
OLD_CLUSTERS = {
    "mutual TLS": ({}, set()),
    "no client-cert-auth": ({"ETCD_CLIENT_CERT_AUTH": "false"}, {"gateway with both"}),
    "no CA": (
        {"ETCD_CLIENT_CERT_AUTH": "false", "ETCD_TRUSTED_CA_FILE": ""},
        {"password", "gateway with a password", "gateway with both"},
    ),
    "second port": ({}, {"second port"}),
}


def list_served(move: Move, certificate: Path, key: Path) -> set[str]:
    """Return the kinds of client that the first member serves."""
    operator, ca = move.cluster.operator, move.folder / "ca.pem"
    pair, password = (f"--cert={certificate}", f"--key={key}"), "--user=patroni:secret"

    def read(url: str, *options: str) -> bool:
        etcdctl = (str(move.folder / "lab/bin/etcdctl"), f"--endpoints={url}", "get", "key")
        return operator.run(*etcdctl, *options).returncode == 0

    def log_in(credential: tuple[Path, Path] | None) -> bool:
        user = json.dumps({"name": "patroni", "password": "secret"})
        url = f"{FIRST_URL}/v3/auth/authenticate"
        return '"token"' in operator.curl(url, ca=ca, credential=credential, data=user).stdout

    results = {
        "certificate": read(FIRST_URL, f"--cacert={ca}", *pair),
        "password": read(FIRST_URL, f"--cacert={ca}", password),
        "both": read(FIRST_URL, f"--cacert={ca}", *pair, password),
        "DNS name": read("https://node1.example.org:2379", f"--cacert={ca}", *pair, password),
        "gateway with a password": log_in(None),
        "gateway with both": log_in((certificate, key)),
        "second port": read(f"http://{OLD_ADDRESSES[0]}:4001", password),
    }
    return {kind for kind, is_served in results.items() if is_served}


@pytest.mark.parametrize("etcd", ["3.5", pytest.param("3.6", marks=pytest.mark.full)])
@pytest.mark.parametrize("kind", OLD_CLUSTERS)
def test_adopt_names_each_difference(move, kind):
    [adopt], (settings, lost) = list_commands("With authentication"), OLD_CLUSTERS[kind]
    add_machines(move, NAMES[:2], **settings)
    first, admin = move.old[0], (move.folder / "admin.pem", move.folder / "admin-key.pem")
    names = ("node1.example.org", OLD_ADDRESSES[0], NEW_ADDRESSES[0])
    sign(move.folder, "member-cp-1", names)
    move.copy_certificates(first)
    (move.cluster.operator.folder / "etc/hosts").write_text(f"{names[1]} {names[0]}\n")
    if kind == "second port":
        first.settings["ETCD_LISTEN_CLIENT_URLS"] += f",http://{OLD_ADDRESSES[0]}:4001"
    move.form()
    member_id = move.get_id("cp-1")  # with authentication, etcd 3.6 lists members only for users
    enable_authentication(move)
    before = list_served(move, *admin)
    assert {"both", "DNS name"} <= before

    kinds = list_kinds(move.adopt(adopt))
    assert move.spec["members"][0]["extra_addresses"] == [NEW_ADDRESSES[0]]
    move.change(f"imagegen member replace cluster.yaml cp-1 --id {member_id} --wait 5m {LOGIN}")

    assert before - list_served(move, *admin) == lost
    assert {*WARNINGS.values()} & {*kinds} == {WARNINGS[k] for k in lost}
    assert {"both", "gateway with both"} <= list_served(move, *create_password_certificate(move))


@pytest.mark.parametrize("etcd", ["3.6"])
def test_authentication_does_not_lock_out_old_clients_silently(move):
    [adopt] = list_commands("From a cluster made by hand")
    add_machines(move, NAMES[:1])
    move.form()
    move.adopt(adopt)
    move.edit_spec(authentication=True)
    refusal = move.run("imagegen auth apply cluster.yaml", status=1)
    assert "locks-out-client" in list_kinds(refusal)
    assert move.etcdctl(FIRST_URL, "put key value").returncode == 0

    move.edit_spec(clients=[{"name": "old", "common_name": "admin", "access": "root"}])
    move.run("imagegen build cluster.yaml --force")
    assert "locks-out-client" not in list_kinds(move.run("imagegen auth apply cluster.yaml --yes"))
    assert move.etcdctl(FIRST_URL, "put key value").returncode == 0
