"""Open a tunnel with the messages of OpenSSH's PROTOCOL.mux. test_member_access.py has real ssh."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from imagegen.ssh.tunnel import TunnelRefusedError, open_tunnel

HELLO = bytes.fromhex("00000008 00000001 00000004")
#: Forward to port 2379 of host "a".
REQUEST = bytes.fromhex("00000015 10000008 00000001 00000000 0000000161 0000094b")
OPENED, FAILURE = bytes.fromhex("00000004 80000006"), bytes.fromhex("00000004 80000003")


def play_ssh(listener, reply):
    session, _ = listener.accept()
    with session:
        assert session.recv(len(HELLO)) == HELLO
        session.sendall(HELLO)
        assert session.recv(len(REQUEST)) == REQUEST
        descriptors = [socket.recv_fds(session, 1, 1)[1][0] for _ in range(2)]
        if reply == OPENED:
            os.write(descriptors[1], b"answer")
        for descriptor in descriptors:
            os.close(descriptor)
        session.sendall(reply)


@pytest.fixture
def dial(tmp_path, monkeypatch):
    def dial(reply):
        pool.submit(play_ssh, listener, reply)
        return open_tunnel(Path("control"), ("a", 2379), 30)

    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    listener = socket.create_server("control", family=socket.AF_UNIX)
    listener.settimeout(30)
    with listener, ThreadPoolExecutor() as pool:
        yield dial


def test_the_answer_and_its_end_arrive(dial):
    with dial(OPENED) as tunnel, tunnel.makefile("rb") as answer:
        assert answer.read() == b"answer"


@pytest.mark.parametrize(
    ("reply", "error"), [(FAILURE, TunnelRefusedError), (b"", ConnectionResetError)]
)
def test_a_closed_port_differs_from_a_lost_login(dial, reply, error):
    with pytest.raises(error):
        dial(reply)
