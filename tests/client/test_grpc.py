"""imagegen.client.grpc: servers that are not etcd, or behave badly, cause an error in time."""

import random
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from socket import create_connection, create_server
from threading import Thread
from time import sleep

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import StreamEnded
from hyperframe.frame import DataFrame, GoAwayFrame, PingFrame, SettingsFrame
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as some

from imagegen.client import grpc
from imagegen.client.client import Caller
from imagegen.client.errors import Cause, RefusedError, UnreachableError
from tests.pki.authority import Authority

OK = [(":status", "200"), ("content-type", "application/grpc")]
#: What a server does after the TLS handshake.
Server = Callable[[ssl.SSLSocket], object]


@pytest.fixture(scope="module")
def caller(tmp_path_factory: pytest.TempPathFactory) -> Caller:
    """A caller whose certificate is valid for clients and servers."""
    folder = tmp_path_factory.mktemp("pki")
    authority = Authority(folder, "ca")
    return Caller(authority.path, *authority.issue(folder / "both"), timeout=5)


@contextmanager
def run_server(caller: Caller, serve: Server, protocols: Sequence[str] = ("h2",)) -> Iterator[str]:
    """Run a TLS server for one connection, and yield its URL."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(caller.certificate, caller.key)
    context.set_alpn_protocols(protocols)

    def run() -> None:
        tcp_socket, _ = listener.accept()
        # A client that rejects the server may hang up at any time.
        with (
            suppress(ConnectionError),
            tcp_socket,
            context.wrap_socket(tcp_socket, server_side=True) as connection,
        ):
            serve(connection)

    with create_server(("127.0.0.1", 0)) as listener:
        thread = Thread(target=run)
        thread.start()
        yield f"https://127.0.0.1:{listener.getsockname()[1]}"
        thread.join(10)
        assert not thread.is_alive()


def respond(
    message: bytes, trailers: dict[str, str], headers: list[tuple[str, str]] = OK
) -> Server:
    """Return a server that sends the same HTTP/2 response to every request."""

    def serve(connection: ssl.SSLSocket) -> None:
        http = H2Connection(H2Configuration(client_side=False))
        http.initiate_connection()
        connection.sendall(http.data_to_send())
        while received := connection.recv(65536):
            for event in http.receive_data(received):
                if isinstance(event, StreamEnded):
                    http.send_headers(event.stream_id, headers)
                    http.send_data(event.stream_id, message, end_stream=not trailers)
                    if trailers:
                        http.send_headers(event.stream_id, list(trailers.items()), end_stream=True)
            connection.sendall(http.data_to_send())

    return serve


def fetch_status(caller: Caller, serve: Server) -> None:
    with run_server(caller, serve) as url, caller.connect(url) as etcd:
        etcd.fetch_status()


SUCCESS = {"grpc-status": "0"}


@pytest.mark.parametrize(
    ("serve", "words"),
    {
        "an empty message": (respond(b"\0\0\0\0\0", SUCCESS), "without a header"),
        "no message": (respond(b"", SUCCESS), "0 messages"),
        "two messages": (respond(b"\0\0\0\0\4\x0a\2\x08\1" * 2, SUCCESS), "2 messages"),
        "text": (respond(b"\0\0\0\0\x02\x0a\x05", SUCCESS), "the message ends within a field"),
        "another kind": (respond(b"\0\0\0\0\x02\x10\x01", SUCCESS), "field 2 of Status"),
        "too long": (respond(b"\0\xff\0\0\0", SUCCESS), "compressed or too long"),
        "compressed": (respond(b"\1\0\0\0\0", SUCCESS), "compressed or too long"),
        "no gRPC": (respond(b"{}", {}), "not gRPC"),
        "a web site": (respond(b"", {}, [(":status", "404")]), "HTTP status 404"),
        "not a number": (respond(b"", {"grpc-status": "none"}), "invalid literal"),
    }.values(),
)
def test_responses_that_are_not_from_etcd(caller: Caller, serve: Server, words: str) -> None:
    """The error has the reason and the server's certificate."""
    with pytest.raises(UnreachableError, match=words) as error:
        fetch_status(caller, serve)
    assert error.value.cause is Cause.INVALID_RESPONSE
    assert error.value.certificate


def test_a_server_without_http_2(caller: Caller) -> None:
    """The TLS handshake negotiates the version of HTTP."""
    with (
        pytest.raises(UnreachableError, match="HTTP/2") as error,
        run_server(caller, lambda connection: connection.recv(1), protocols=["http/1.1"]) as url,
    ):
        caller.connect(url)
    assert error.value.cause is Cause.INVALID_RESPONSE


def test_a_server_that_closes_the_connection(caller: Caller) -> None:
    """It closes the TCP connection, or ends HTTP/2 properly."""
    with pytest.raises(UnreachableError) as error:
        fetch_status(caller, lambda connection: connection.recv(65536))
    assert error.value.cause is Cause.DISCONNECTED

    def close(connection: ssl.SSLSocket) -> None:
        http = H2Connection(H2Configuration(client_side=False))
        http.initiate_connection()
        http.close_connection()
        connection.sendall(http.data_to_send())
        connection.recv(65536)

    with pytest.raises(UnreachableError) as error:
        fetch_status(caller, close)
    assert error.value.cause is Cause.DISCONNECTED


def test_the_timeout_covers_the_whole_response(caller: Caller) -> None:
    """Frames that arrive in between do not extend it."""
    greeting, ping = SettingsFrame().serialize(), PingFrame(opaque_data=b"12345678").serialize()

    def send_pings(connection: ssl.SSLSocket) -> None:
        connection.sendall(greeting)
        with suppress(OSError):
            for _ in range(50):
                connection.sendall(ping)
                sleep(0.05)

    with pytest.raises(UnreachableError, match=r"no answer within 0\.3 s"):
        fetch_status(replace(caller, timeout=0.3), send_pings)


def test_errors_contain_the_message_of_etcd(caller: Caller) -> None:
    """gRPC sends it percent-encoded (PROTOCOL-HTTP2.md)."""
    trailers = {"grpc-status": "14", "grpc-message": "no%20leader%21"}
    with pytest.raises(RefusedError, match="no leader!") as error:
        fetch_status(caller, respond(b"", trailers))
    assert error.value.is_temporary


@pytest.mark.slow
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(sent=some.binary(max_size=300))
def test_random_data_causes_an_unreachable_error(caller: Caller, sent: bytes) -> None:
    """Send it instead of HTTP/2, and after a valid HTTP/2 preface."""
    http = H2Connection(H2Configuration(client_side=False))
    http.initiate_connection()
    greeting = http.data_to_send()
    for data in (sent, greeting + sent):
        with pytest.raises(UnreachableError):
            fetch_status(caller, lambda connection, data=data: connection.sendall(data))


def accept_request(connection: ssl.SSLSocket) -> H2Connection:
    """Read the first request, and begin its answer."""
    http = H2Connection(H2Configuration(client_side=False))
    http.initiate_connection()
    while not any(isinstance(e, StreamEnded) for e in http.receive_data(connection.recv(65536))):
        pass
    http.send_headers(1, OK)
    return http


def test_a_long_answer_arrives_whole_and_in_order(caller: Caller) -> None:
    """It exceeds the windows several times. Padded frames go through h2, and the others do not."""
    pieces = [random.Random(number).randbytes(10_000) for number in range(1500)]

    def serve(connection: ssl.SSLSocket) -> None:
        http = accept_request(connection)
        for number, piece in enumerate(pieces):
            while http.local_flow_control_window(1) < 11_000:
                http.receive_data(connection.recv(65536))
            message = b"\x1a\x90\x4e" + piece
            data = b"\0" + len(message).to_bytes(4) + message
            http.send_data(1, data, pad_length=None if number % 7 else 3)
            connection.sendall(http.data_to_send())
        http.send_headers(1, list(SUCCESS.items()), end_stream=True)
        connection.sendall(http.data_to_send())
        while connection.recv(65536):
            pass

    with run_server(caller, serve) as url, caller.connect(url) as etcd:
        assert list(etcd.stream_snapshot()) == pieces


def encode_data(size: int, *, missing: int = 0) -> bytes:
    """Return a frame with one message of this size, without its last ``missing`` bytes."""
    return DataFrame(1, b"\0" + size.to_bytes(4) + bytes(size - missing)).serialize()


def encode_goaway(last_stream: int, error: int = 0) -> bytes:
    return GoAwayFrame(last_stream_id=last_stream, error_code=error).serialize()


@contextmanager
def answering(caller: Caller, frames: bytes, after: bytes = b"") -> Iterator[grpc.Connection]:
    """Connect to a server that sends these frames before its trailers, and others after them."""

    def serve(connection: ssl.SSLSocket) -> None:
        http = accept_request(connection)
        headers = http.data_to_send()
        http.send_headers(1, list(SUCCESS.items()), end_stream=True)
        with suppress(OSError):  # the client may give up early
            connection.sendall(headers + frames + http.data_to_send() + after)
            while connection.recv(65536):
                pass

    with (
        run_server(caller, serve) as url,
        closing(grpc.Connection(url, caller.create_tls_context(), 5, create_connection)) as client,
    ):
        yield client


#: After 70 of these frames, an answer takes the bulk path.
FRAME = encode_data(16_000)
short_and_bulk = pytest.mark.parametrize("count", [1, 70])


@short_and_bulk
@pytest.mark.parametrize("last_stream", [1, 2**31 - 1])
def test_a_graceful_shutdown_lets_only_the_present_call_finish(caller, count, last_stream):
    with answering(caller, FRAME * count + encode_goaway(last_stream) + FRAME) as client:
        assert len([*client.call("/a", b"")]) == count + 1
        with pytest.raises(ConnectionResetError):
            next(client.call("/a", b""))


@pytest.mark.parametrize("error", [0, 2])
def test_a_shutdown_after_the_trailers_does_not_matter(caller, error):
    with answering(caller, encode_data(3), after=encode_goaway(1, error)) as client:
        assert [*client.call("/a", b"")] == [bytes(3)]


@short_and_bulk
@pytest.mark.parametrize(
    ("last", "reason"),
    [
        (encode_goaway(0), "closed the connection"),
        (encode_goaway(1, error=2), "closed the connection"),
        (encode_data(100, missing=1), "ends within a gRPC message"),
        (encode_data(100_000), "frame is too long"),
    ],
    ids=["not accepted", "error", "truncated", "oversized"],
)
def test_a_faulty_answer_fails_although_its_status_is_ok(caller, count, last, reason):
    with (
        answering(caller, FRAME * count + last) as client,
        pytest.raises((OSError, ValueError), match=reason),
    ):
        list(client.call("/a", b""))
