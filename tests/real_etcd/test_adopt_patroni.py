"""Real Patroni keeps its primary while its cluster moves as docs/adopt.md describes."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from threading import Event, Thread

import pytest

from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import not_prose
from tests.real_etcd.old_cluster import (
    NAMES,
    OLD_ADDRESSES,
    SECTIONS,
    Move,
    add_machines,
    add_plain_machines,
    add_tls,
    create_password_certificate,
    enable_authentication,
    list_commands,
    sign,
)
from tests.real_etcd.patroni import PatroniNode

pytestmark = [pytest.mark.etcd, pytest.mark.full, pytest.mark.parametrize("etcd", ["3.6"])]

HOSTS = [f"{address}:2379" for address in OLD_ADDRESSES]
START_TIME = "select pg_postmaster_start_time()"


@contextmanager
def run_database(move: Move, etcd3: Mapping[str, object]) -> Iterator[list[PatroniNode]]:
    """Run a primary and a replica, and check that the primary accepts every write."""
    results, done = list[str](), Event()

    def write() -> None:
        for number in count():
            results.append(primary.query(f"insert into t values ({number})"))
            if done.wait(0.5):
                return

    with (
        PatroniNode(move.cluster, 1, etcd3) as primary,
        PatroniNode(move.cluster, 2, etcd3) as replica,
    ):
        for node, role in ((primary, "primary"), (replica, "replica")):
            node.start()
            node.wait_for(role)
        primary.query("create table t (number int)")
        started = primary.query(START_TIME)
        (thread := Thread(target=write)).start()
        try:
            yield [primary, replica]
            wait_for_new_members(primary)
        finally:
            done.set()
            thread.join()
            print((primary.folder / "patroni.log").read_text()[-6000:])  # shown after a failure
        assert set(results) == {"INSERT 0 1"}
        assert (primary.ask("primary"), primary.query(START_TIME)) == (True, started)
        rows = str(len(results))
        eventually(lambda: replica.query("select count(*) from t") == rows, "the replica's rows")


def wait_for_new_members(primary: PatroniNode) -> None:
    """Wait until the primary has renewed its key for longer than the key's lifetime."""

    def count_renewals() -> int:
        return (
            (primary.folder / "patroni.log")
            .read_text()
            .count(not_prose("the leader with the lock"))
        )

    wanted = count_renewals() + 12
    eventually(lambda: count_renewals() >= wanted, "renewals of the leader key", seconds=180)


def change_settings(nodes: list[PatroniNode], etcd3: Mapping[str, object]) -> None:
    """Follow the section "Patroni"."""
    for node in nodes:
        node.configure(etcd3)
    commands = re.findall(r"^(one|each)# (.*)", SECTIONS["Patroni"], re.MULTILINE)
    assert commands
    for prompt, command in commands:
        for node in nodes if prompt == "each" else nodes[:1]:
            if command == "systemctl restart patroni":
                node.restart()
            else:
                node.run_patronictl(*command.removeprefix("patronictl ").split())


def create_tls_settings(move: Move) -> dict[str, object]:
    sign(move.folder, "patroni")
    files = {"cacert": "ca.pem", "cert": "patroni.pem", "key": "patroni-key.pem"}
    paths = {key: move.folder / name for key, name in files.items()}
    return {"protocol": "https", "hosts": HOSTS, **paths}


def test_with_client_certificates(move):
    [adopt] = list_commands("From a cluster made by hand")
    add_machines(move, NAMES)
    move.form()
    with run_database(move, create_tls_settings(move)):
        assert "anonymous-clients" not in list_kinds(move.adopt(adopt))
        move.list_new_machines()
        assert move.follow_status() == ["add"] * 3 + ["remove"] * 3


def test_with_passwords(move):
    """As Pigsty builds it: a password, and a certificate with a common name."""
    [adopt] = list_commands("With authentication")
    add_machines(move, NAMES, ETCD_CLIENT_CERT_AUTH="false")
    move.form()
    enable_authentication(move)
    settings = create_tls_settings(move) | {"username": "patroni", "password": "secret"}
    with run_database(move, settings) as nodes:
        assert "anonymous-clients" in list_kinds(move.adopt(adopt))
        certificate, key = create_password_certificate(move)
        change_settings(nodes, settings | {"cert": certificate, "key": key})
        assert move.follow_status("--user root --password-file root-password") == ["replace"] * 3


def test_with_plain_http(move):
    add_plain_machines(move)
    with run_database(move, {"hosts": HOSTS}) as nodes:

        def change_clients() -> None:
            hosts = [host.replace("2379", "2479") for host in HOSTS]
            change_settings(nodes, create_tls_settings(move) | {"hosts": hosts})

        move.adopt(add_tls(move, change_clients))
        assert move.follow_status() == ["replace"] * 3
