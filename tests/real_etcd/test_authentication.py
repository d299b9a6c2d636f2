"""Run day 2 commands with etcd's authentication, and without its JSON gateway."""

import base64
import json
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.harness.namespaces.cluster import (
    NamespaceCluster,
    build,
    formed,
    formed_from,
    require_namespaces,
)
from tests.harness.versions import RELEASED, VERSIONS, spec_for
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import quote
from tests.real_etcd.clusters import running
from tests.real_etcd.patroni import PatroniNode
from tests.real_etcd.specs import spec_of

pytestmark = pytest.mark.etcd

CLIENTS = [{"name": "admin", "common_name": "root"}]
ROOT_BY_PASSWORD = ("--user", "operator", "--password-file", "password")
#: Commands that allow the user `client` to read and write every key, and nothing else.
ENABLE_AUTHENTICATION = (
    "user add root --no-password",
    "user grant-role root root",
    "user add operator:secret",
    "user grant-role operator root",
    "user add client --no-password",
    "role add writer",
    "role grant-permission --from-key writer readwrite ALL",
    "user grant-role client writer",
    "auth enable",
)


def enable_authentication(cluster: NamespaceCluster) -> None:
    for command in ENABLE_AUTHENTICATION:
        cluster.etcdctl(*("" if word == "ALL" else word for word in command.split()))


@pytest.fixture
def cluster(etcd: str, tmp_path: Path) -> Iterator[NamespaceCluster]:
    """Form a cluster whose etcd users are root, operator (with a password) and client."""
    # If etcd supports it, the client port only accepts gRPC.
    settings = {"ETCD_ENABLE_GRPC_GATEWAY": "false"}
    if etcd != "3.4":
        settings["ETCD_LISTEN_CLIENT_HTTP_URLS"] = "https://0.0.0.0:2382"
    more = {"clients": CLIENTS, "etcd": {"settings": settings}}
    spec = yaml.safe_load(spec_of("abc")) | more
    (tmp_path / "password").write_text("secret\n")
    with formed(yaml.safe_dump(spec), etcd, tmp_path) as cluster:
        enable_authentication(cluster)
        yield cluster


def run(cluster: NamespaceCluster, *arguments: str, refused: bool = False) -> str:
    done = cluster.try_imagegen(*arguments)
    assert "Traceback" not in done.stderr
    assert done.returncode == int(refused), done.stdout + done.stderr
    return done.stderr if refused else done.stdout


def test_a_life_with_authentication(cluster: NamespaceCluster, tmp_path: Path) -> None:
    """Allow every user to read the status; changes and snapshots need user root."""
    spec = "cluster.yaml"
    assert "healthy" in run(cluster, "status", spec)
    output = run(cluster, "snapshot", "save", spec, "saved.db", refused=True)
    assert "denied" in list_kinds(output)
    assert not (tmp_path / "saved.db").exists()
    run(cluster, "snapshot", "save", spec, "saved.db", "--user", "root")
    run(cluster, "snapshot", "save", spec, "by-password.db", *ROOT_BY_PASSWORD)

    with cluster.written_to():
        cluster["c"].kill()
        ids = {one.name: one.member_id for one in cluster.members}
        output = run(cluster, "member", "replace", spec, "c", refused=True)
        assert "denied" in list_kinds(output)
        run(cluster, "member", "replace", spec, "c", *ROOT_BY_PASSWORD)
        new = cluster.new_machine("c")
        assert new.member_id != ids["c"]
        new.boot()
        output = run(cluster, "member", "replace", spec, "c", "--wait", "1m", *ROOT_BY_PASSWORD)
        assert "promoted member" in output
        run(cluster, "member", "remove", spec, "b", "--user", "root")

    # etcd reports a missing user, not a missing member.
    admin = {"CERT": "admin.pem", "KEY": "admin-key.pem"}
    cluster.etcdctl("user", "delete", "client", **admin)
    output = run(cluster, "member", "remove", spec, "c", refused=True)
    assert "denied" in list_kinds(output)
    assert ", c, " in cluster.etcdctl("member", "list", **admin)


def test_a_status_that_needs_the_root_role(tmp_path: Path) -> None:
    """etcd 3.6.8 denies its status to a client that may read every key. The hint helps."""
    spec = yaml.safe_load(spec_of("a")) | {"clients": CLIENTS}
    built = build(spec_for("3.6", yaml.safe_dump(spec)), tmp_path)
    require_namespaces("3.6.8")
    with formed_from(built, "3.6.8", tmp_path / "lab") as cluster:
        enable_authentication(cluster)
        done = cluster.try_imagegen("status", "cluster.yaml", "--json")
        assert done.returncode == 1
        [problem] = json.loads(done.stdout)["problems"]
        assert problem["kind"] == "authentication"
        assert "reading the status requires the root role" in problem["what"]
        [command] = re.findall(r"imagegen (status SPEC --user \w+)", problem["hint"])
        assert "healthy" in run(cluster, *command.replace("SPEC", "cluster.yaml").split())


def test_certificates_and_settings_with_authentication(etcd: str, tmp_path: Path) -> None:
    """Renew and revoke certificates, rotate the CA and apply settings, without losing a write."""
    with running(tmp_path, etcd) as cluster:
        for user in ("root", "client"):
            cluster.etcdctl("user", "add", user, "--no-password")
            cluster.etcdctl("user", "grant-role", user, "root")
        cluster.etcdctl("auth", "enable")
        with cluster.written_to():
            cluster.imagegen("certs", "renew", "cluster.yaml")
            cluster.run_scripts("renew")
            cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "reader")
            cluster.run_scripts("revoke")
            cluster.imagegen("certs", "rotate-ca", "cluster.yaml", "--peer")
            for _ in range(3):
                cluster.run_scripts("rotate-ca")
                output = cluster.imagegen("certs", "rotate-ca", "cluster.yaml", "--next")
            cluster.imagegen("apply", "cluster.yaml")
            cluster.run_scripts("apply")
        assert ": replaced" in output


#: A client of each kind. `app` writes the keys of the test's writer.
USERS = """
authentication: true
clients:
  - {name: app, grants: [{prefix: /steady/, access: readwrite}]}
  - {name: patroni, for: patroni}
  - {name: prometheus}
"""
#: Make one change of `auth apply`, then stop as if killed.
ONE_CHANGE = """
import os, sys
from datetime import UTC, datetime
from pathlib import Path
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.operations.authentication import apply_authentication
now = datetime.now(UTC)
loaded = load_spec(Path("cluster.yaml"), now=now)
say = lambda text: text in sys.argv or (print(text, flush=True), os._exit(9))
apply_authentication(Session(loaded, Options(now=now)), announce=lambda plan: None, say=say)
"""
#: Log in at one member and print the token, or use a token at another member.
LOG_IN = """
import sys
from dataclasses import replace
from pathlib import Path
from imagegen.client.client import PasswordLogin, create_caller
from tests.health.writes import put
url, password, token = sys.argv[1:]
login = PasswordLogin("patroni", password.encode(), token or None)
put(replace(create_caller(Path("pki/life")), login=login), url, "/service/x", "1")
print(login.token)
"""


@pytest.mark.parametrize("etcd", RELEASED)
def test_a_cluster_in_use_gets_users_and_permissions(etcd: str, tmp_path: Path) -> None:
    """Enable authentication while a client writes, interrupted after each change."""
    clients = "clients: [{name: app}, {name: old}]\n"
    with formed(spec_of("abc") + clients, etcd, tmp_path) as cluster:
        spec = tmp_path / "cluster.yaml"
        spec.write_text(spec_for(etcd, spec_of("abc") + USERS))
        app = tmp_path / "app"
        app.mkdir()
        for name in ("ca", "app", "app-key"):
            target = name.replace("app", "client")
            shutil.copy(cluster.client / f"{name}.pem", app / f"{target}.pem")
        with cluster.written_to(app) as writer:
            run(cluster, "build", "cluster.yaml", "--force")
            run(cluster, "apply", "cluster.yaml")
            cluster.run_scripts("apply")
            output = run(cluster, "auth", "apply", "cluster.yaml", refused=True)
            assert "{name: old}" in output
            run(cluster, "certs", "revoke", "cluster.yaml", "--client", "old")

            cluster.etcdctl("user", "add", "patroni:another-password")
            changes = []
            while (done := cluster.try_imagegen(*changes, script=ONE_CHANGE)).returncode == 9:
                changes.append(done.stdout.strip())
                assert len(changes) == len(set(changes))
            assert done.returncode == 0, done.stderr
            assert changes[-2:] == [
                quote("set the password of user ") + "patroni",
                quote("enable authentication"),
            ]

            # A replaced member accepts the tokens of the others, and the other way round.
            password = (cluster.client / "patroni-password").read_text().strip()
            first, _, last = cluster.members
            token = log_in(cluster, first.client_url, password)
            first.kill()
            run(cluster, "member", "replace", "cluster.yaml", first.name)
            new = cluster.new_machine(first.name)
            new.boot()
            run(cluster, "member", "replace", "cluster.yaml", first.name, "--wait", "1m")
            assert log_in(cluster, new.client_url, "wrong", token) == token
            assert log_in(cluster, last.client_url, "wrong", token) == token
        assert not writer.writes().failed

        for name, key, permitted in (
            ("app", "/steady/x", True),
            ("app", "/service/x", False),
            ("prometheus", "/steady/x", False),
        ):
            pair = {"CERT": f"{name}.pem", "KEY": f"{name}-key.pem"}
            done = cluster.try_etcdctl("get", key, **pair)
            assert (done.returncode == 0) == permitted, done.stderr
            assert permitted or "permission denied" in done.stderr

        run(cluster, "auth", "rotate", "cluster.yaml", "patroni")
        new_password = (cluster.client / "patroni-password").read_text().strip()
        assert new_password != password
        assert (cluster.client / "patroni-password").stat().st_mode & 0o777 == 0o600
        assert log_in(cluster, last.client_url, new_password)
        assert "match the spec" in run(cluster, "auth", "apply", "cluster.yaml")
        run(cluster, "build", "cluster.yaml", "--force")
        assert (cluster.client / "patroni-password").read_text().strip() == new_password
        run(cluster, "auth", "disable", "cluster.yaml")
        run(cluster, "auth", "disable", "cluster.yaml")


def log_in(cluster: NamespaceCluster, url: str, password: str, token: str = "") -> str:
    """Write a key as user patroni, and return the token of the login."""
    done = cluster.try_imagegen(url, password, token, script=LOG_IN)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def test_tokens_last_until_the_members_get_new_keys(tmp_path: Path) -> None:
    """Replace the key that signs tokens, and print how to remove a former client's user."""
    text = yaml.safe_dump(yaml.safe_load(spec_of("abc")) | yaml.safe_load(USERS))
    with formed(text, VERSIONS[-1], tmp_path) as cluster:
        run(cluster, "auth", "apply", "cluster.yaml", "--yes")
        password = (cluster.client / "patroni-password").read_text().strip()
        token = log_in(cluster, cluster.members[0].client_url, password)
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        assert claims["exp"] > time.time() + 364 * 86400

        done = cluster.try_imagegen(
            "certs", "renew", "cluster.yaml", "--new-keys", "--member", "a", "--dry-run"
        )
        assert "token-key-kept" in list_kinds(done.stderr)
        run(cluster, "certs", "renew", "cluster.yaml", "--new-keys")
        run(cluster, "certs", "renew", "cluster.yaml", "--before", "0")  # as after an interruption
        for one in cluster.members:
            done = cluster.run_script(one.name, "renew")
            assert done.returncode == 0, done.stdout + done.stderr
        new_token = log_in(cluster, cluster.members[0].client_url, password)
        for one in cluster.members:
            assert (
                cluster.try_imagegen(one.client_url, "wrong", token, script=LOG_IN).returncode == 1
            )
            assert log_in(cluster, one.client_url, "wrong", new_token) == new_token

        run(cluster, "build", "cluster.yaml", "--force")
        spec = tmp_path / "cluster.yaml"
        settings = yaml.safe_load(spec.read_text())
        spec.write_text(yaml.safe_dump(settings | {"clients": settings["clients"][1:]}))
        commands = re.findall(
            r"^  (etcdctl .*)", run(cluster, "auth", "plan", "cluster.yaml"), re.MULTILINE
        )
        done = cluster.shell("\n".join((f"cd {tmp_path}", *commands)))
        assert done.returncode == 0, done.stderr
        assert "app" not in cluster.etcdctl("user", "list") + cluster.etcdctl("role", "list")


def test_patroni_keeps_its_leader(tmp_path: Path) -> None:
    """Enable authentication while Patroni runs PostgreSQL, and let several of its tokens expire."""
    tokens = "jwt,priv-key=/etc/etcd/jwt-key.pem,sign-method=ES256,ttl=6s"
    short = {"etcd": {"settings": {"ETCD_AUTH_TOKEN": tokens}}}
    text = yaml.safe_dump(yaml.safe_load(spec_of("a")) | yaml.safe_load(USERS) | short)
    with formed(text, VERSIONS[-1], tmp_path) as cluster:
        run(cluster, "build", "cluster.yaml", "--for", "patroni")
        with PatroniNode(cluster, 1) as node:
            node.start()
            node.wait_for("primary")
            log = node.folder / "patroni.log"
            before = len(log.read_text())
            run(cluster, "auth", "apply", "cluster.yaml", "--yes")
            end = time.monotonic() + 25  # longer than the leader key's lifetime
            while time.monotonic() < end:
                assert node.ask("primary"), log.read_text()[before:]
                time.sleep(0.5)
            assert "demot" not in log.read_text()[before:]
            assert "/service/demo/leader" in cluster.etcdctl("get", "--prefix", "/service/")
