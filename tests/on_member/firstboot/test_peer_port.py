"""Members without data find each other over real connections."""

import multiprocessing
import socket
import ssl
from contextlib import ExitStack, closing

import pytest

from imagegen.on_member.common.connections import connect, create_client_tls, get
from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.firstboot import peer_port
from imagegen.on_member.firstboot.peer_port import PeerPort
from imagegen.on_member.firstboot.witness import Witness


@pytest.fixture
def serve(config, credentials):
    """Open the port in a fork, because only the end of its process closes it."""
    context = multiprocessing.get_context("fork")
    ours, theirs = context.Pipe()

    def run(refused):
        port = PeerPort(config, refused)
        theirs.send([port.open(), port.open()])
        theirs.recv()

    def serve(host="127.0.0.1", refused=""):
        with socket.create_server(("127.0.0.1", 0)) as free:
            config["peer_listen"] = host, free.getsockname()[1]
        process = context.Process(target=run, args=(refused,))
        process.start()
        theirs.close()
        stack.callback(process.kill)
        assert ours.recv() == ["", ""]
        stack.callback(end, process)
        return f"https://127.0.0.1:{config['peer_listen'][1]}"

    def end(process):
        ours.send("end")
        process.join(30)
        assert process.exitcode == 0, "a thread keeps the process alive"

    with ExitStack() as stack:
        yield serve


def ask(url, context, path="/members"):
    with closing(connect(url, context)) as connection:
        return get(connection, path)[0]


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_another_member_hears_that_there_is_no_data(config, serve, host):
    witness = Witness({"peer_url": serve(host)}, config)
    for _ in range(2):
        assert witness.list_members()[0] == {"empty": True}
    assert witness.ask_quorum()[0] == {}


@pytest.mark.parametrize("refused", ["", "it ran before"])
def test_the_answer_names_the_member_and_its_refusal(config, serve, refused):
    answer = ask(serve(refused=refused), create_client_tls(config["tls"], "peer"))
    assert (answer["waiting"], answer["member_id"]) == (True, config["member_id"])
    assert answer.get("refused", "") == refused


def test_a_caller_without_a_certificate_gets_no_answer(config, serve):
    anonymous = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anonymous.load_verify_locations(config["tls"]["peer_ca"])
    with pytest.raises(NotYetError):
        ask(serve(), anonymous)


def test_the_oldest_idle_connection_makes_room_for_a_member(config, serve, monkeypatch):
    monkeypatch.setattr(peer_port, "CALLERS", 2)
    monkeypatch.setattr(peer_port, "ANSWER_TIMEOUT", 600)
    url, address = serve(), config["peer_listen"]
    with socket.create_connection(address, 30) as oldest, socket.create_connection(address):
        assert ask(url, create_client_tls(config["tls"], "peer"))["waiting"]
        assert oldest.makefile("rb").read()[:1] in (b"", b"\x15")  # at most an alert of TLS


def test_a_port_in_use_is_named(config, credentials):
    with socket.create_server(("127.0.0.1", 0)) as other:
        config["peer_listen"] = other.getsockname()
        assert f"port {other.getsockname()[1]}" in PeerPort(config).open()


def test_a_member_stays_until_the_others_have_its_answer(config, clock):
    port = PeerPort(config)
    clock.events = [lambda: port.answered.add("b"), lambda: port.answered.add("c")]
    port.linger(2)
    assert len(clock.pauses) == 2
    port.linger(3)
    assert peer_port.ASK_EVERY < clock.elapsed - 0.5 < 10
