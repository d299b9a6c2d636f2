"""The members' peer test. The suite `boot-half-broken` has real lost packets and disks."""

import errno
import json
import socket
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from imagegen.documents.program import read_module
from imagegen.on_member.scripts import peer_test


@pytest.fixture
def port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        yield listener


def get_url(port: socket.socket) -> str:
    return f"https://127.0.0.1:{port.getsockname()[1]}"


def test_a_paused_peer_is_not_a_lost_packet(port, monkeypatch):
    monkeypatch.setattr(peer_test, "LINK_TIMEOUT", 0.5)
    port.listen()
    assert peer_test.try_link(get_url(port)) == "open"


@pytest.mark.parametrize(("needed", "result"), [(5, "open"), (60, "narrow")])
def test_the_kernel_gets_the_time_to_probe_the_mtu(port, monkeypatch, needed, result):
    waits = []
    monkeypatch.setattr(peer_test.select, "select", lambda *call: [waits.append(call[-1])])
    monkeypatch.setattr(peer_test, "time", SimpleNamespace(sleep=waits.append))
    monkeypatch.setattr(peer_test.fcntl, "ioctl", lambda *_: bytes([sum(waits) < needed]))
    port.listen()
    assert peer_test.try_link(get_url(port)) == result


def test_the_program_works_alone_and_skips_its_own_machine(port, tmp_path):
    peers = {get_url(port): "127.0.0.2", "https://127.0.0.1:1": "127.0.0.1"}
    command = (sys.executable, "-I", "-S", "-c", read_module("peer_test"), json.dumps(peers))
    answer = json.loads(subprocess.check_output(command, env={"PATH": str(tmp_path)}))
    assert answer["links"] == {get_url(port): "refused"}
    assert (answer["crashes"], answer["is_stalled"]) == (0, False)


def test_a_peer_without_a_route_is_not_taken_for_this_machine(monkeypatch):
    monkeypatch.setattr(socket.socket, "connect", Mock(side_effect=OSError(errno.ENETUNREACH, "")))
    assert not peer_test.is_local("192.0.2.12")


@pytest.mark.parametrize(("ended", "crashes"), [(990, 4), (300, 0), (0, 0)])
def test_only_recent_crashes_count(monkeypatch, ended, crashes):
    monkeypatch.setattr(peer_test, "time", SimpleNamespace(monotonic=lambda: 1000))
    unit = {"NRestarts": "4", "ActiveExitTimestampMonotonic": str(ended * 10**6)}
    assert peer_test.count_crashes(unit) == crashes


@pytest.mark.parametrize(
    ("state", "seconds_per_request", "is_stalled"),
    [("D (disk sleep)", 60, True), ("D (disk sleep)", 2, False), ("S (sleeping)", 60, False)],
)
def test_a_slow_disk_is_not_stalled(tmp_path, monkeypatch, state, seconds_per_request, is_stalled):
    (thread := tmp_path / "task/7").mkdir(parents=True)
    pauses = []

    def sleep(seconds: float) -> None:
        pauses.append(seconds)
        requests = int(sum(pauses) / seconds_per_request)
        (thread / "status").write_text(f"State:\t{state}\nvoluntary_ctxt_switches:\t{requests}\n")

    clock = SimpleNamespace(monotonic=lambda: sum(pauses), sleep=sleep)
    monkeypatch.setattr(peer_test, "time", clock)
    sleep(0)
    assert peer_test.is_stalled(tmp_path) == is_stalled
