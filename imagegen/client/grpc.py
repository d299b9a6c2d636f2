"""A gRPC client on top of Python's TLS: one HTTP/2 connection, with one call at a time.

(github.com/grpc/grpc, doc/PROTOCOL-HTTP2.md)
"""

import ssl
import struct
import time
from collections.abc import Generator, Iterable, Iterator
from urllib.parse import unquote, urlsplit

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import H2Error
from h2.settings import SettingCodes, Settings

from imagegen.client.direct import Dialer, parse_endpoint

#: Size limit of a message in bytes, as in gRPC's own clients. etcd's snapshot chunks are smaller.
MAX_MESSAGE_SIZE = 4 * 1024**2
#: Flow control window in bytes. With HTTP/2's default of 64 KiB, distant snapshots are slow.
WINDOW = 4 * 1024**2
#: Python reads one record at a time, and first allocates all the bytes that it is asked for.
TLS_RECORD_SIZE = 16 * 1024
#: The header of an HTTP/2 frame has its length in 3 bytes, then its type, flags and stream.
FRAME_HEADER_SIZE = 9
#: The header of a frame that acknowledges data, without its stream. Stream 0 is the connection.
WINDOW_UPDATE = b"\0\0\4\x08\0"
#: The type of the frame with which a server announces that it will close the connection.
GOAWAY = 7
#: After this many bytes of one answer, its data no longer goes through h2.
BULK_SIZE = 1024**2


class GrpcError(Exception):
    """The server returned an error; ``code`` is one of gRPC's status codes."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code, self.message = code, message


class SilentError(TimeoutError):
    """The server accepted the connection but does not answer."""


class Connection:
    """A connection to one server. Call ``close`` when done.

    ``timeout`` is in seconds, for the connection and for each message. ``certificate`` is the
    server's (DER).

    Raises:
        OSError: the connection failed.
        ValueError: the server does not support HTTP/2.
    """

    def __init__(self, url: str, context: ssl.SSLContext, timeout: float, dial: Dialer) -> None:
        context.set_alpn_protocols(["h2"])
        address = urlsplit(url)
        self._authority, self._timeout = address.netloc, timeout
        tcp_socket = dial(parse_endpoint(url), timeout)
        try:
            self._socket = context.wrap_socket(tcp_socket, server_hostname=address.hostname)
        except BaseException as error:
            tcp_socket.close()
            if isinstance(error, TimeoutError):
                raise SilentError from None
            raise
        if self._socket.selected_alpn_protocol() != "h2":
            self._socket.close()
            raise ValueError("it does not support HTTP/2")
        self.certificate = self._socket.getpeercert(binary_form=True) or b""
        self._unparsed = bytearray()
        #: Bytes that have not gone through h2, and that the server may not send again yet.
        self._unacknowledged = 0
        #: Whether the server has announced that it accepts no further calls.
        self._is_closing = False
        self._http = H2Connection(H2Configuration())
        settings = {SettingCodes.ENABLE_PUSH: 0, SettingCodes.INITIAL_WINDOW_SIZE: WINDOW}
        self._http.local_settings = Settings(initial_values=settings)
        self._http.initiate_connection()
        self._http.increment_flow_control_window(WINDOW)

    def close(self) -> None:
        """Close the connection without waiting for pending data."""
        self._socket.close()

    def call(
        self, path: str, message: bytes, metadata: Iterable[tuple[str, str]] = ()
    ) -> Iterator[bytes]:
        """Send one message of at most 16 KiB, and return each message of the answer.

        Raises:
            GrpcError: the server returned an error.
            ValueError: the answer is not valid gRPC.
            OSError: the server does not answer, or the answer is incomplete.
        """
        if self._is_closing:
            raise ConnectionResetError("the server closed the connection")
        try:
            headers = yield from self._exchange(path, message, metadata)
        except H2Error as error:
            raise ValueError(str(error)) from error
        except TimeoutError:
            raise SilentError from None
        if (status := headers.get(b":status", b"").decode()) != "200":
            raise ValueError(f"HTTP status {status}")
        if b"grpc-status" not in headers:
            raise ValueError("it supports HTTP/2 but not gRPC")
        if code := int(headers[b"grpc-status"]):
            raise GrpcError(code, unquote(headers.get(b"grpc-message", b"")))

    def _exchange(
        self, path: str, message: bytes, metadata: Iterable[tuple[str, str]]
    ) -> Generator[bytes, None, dict[bytes, bytes]]:
        """Yield the messages of the answer; return its headers and trailers."""
        stream = self._http.get_next_available_stream_id()
        headers = [
            (":method", "POST"),
            (":scheme", "https"),
            (":path", path),
            (":authority", self._authority),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            *metadata,
        ]
        self._http.send_headers(stream, headers)
        self._http.send_data(stream, b"\0" + len(message).to_bytes(4) + message, end_stream=True)
        response_headers: dict[bytes, bytes] = {}
        received, size = bytearray(), 0
        deadline, has_ended = time.monotonic() + self._timeout, False
        while not has_ended:
            self._receive(deadline)
            for event in self._parse_frames(stream, is_bulk=size > BULK_SIZE):
                if isinstance(event, bytearray):
                    received += event
                elif getattr(event, "stream_id", stream) != stream:
                    continue  # belongs to an earlier call that was cancelled
                elif isinstance(event, events.ResponseReceived | events.TrailersReceived):
                    response_headers |= dict(event.headers)
                elif isinstance(event, events.DataReceived):
                    self._http.acknowledge_received_data(event.flow_controlled_length, stream)
                    received += event.data
                elif isinstance(event, events.StreamEnded):
                    has_ended = True
                    break  # later frames cannot undo a complete answer
                elif isinstance(event, events.StreamReset | events.ConnectionTerminated):
                    raise ConnectionResetError("the server closed the connection")
            for complete in _take_messages(received):
                size += len(complete)
                yield complete
                deadline = time.monotonic() + self._timeout
        if received and response_headers.get(b"grpc-status") == b"0":
            raise ValueError("the answer ends within a gRPC message")
        return response_headers

    def _parse_frames(self, stream: int, *, is_bulk: bool) -> Iterator[events.Event | bytearray]:
        """Yield the events of all complete frames, and the bulk data of a stream as it is.

        h2 needs more time for each frame than etcd needs to send it, which doubles the time of a
        snapshot. Its windows stay right: it sees neither this data nor its acknowledgement.
        """
        unparsed, plain_data = self._unparsed, bytes(2) + stream.to_bytes(4)
        while (end := FRAME_HEADER_SIZE + int.from_bytes(unparsed[:3])) <= len(unparsed):
            if end - FRAME_HEADER_SIZE > self._http.max_inbound_frame_size:
                raise ValueError("an HTTP/2 frame is too long")
            if is_bulk and unparsed[3:FRAME_HEADER_SIZE] == plain_data:
                self._unacknowledged += end - FRAME_HEADER_SIZE
                yield unparsed[FRAME_HEADER_SIZE:end]
                del unparsed[:end]
            else:
                frame, unparsed[:end] = bytes(unparsed[:end]), b""
                if _is_graceful_goaway(frame, stream):
                    self._is_closing = True  # h2 would reject the rest of the answer
                else:
                    yield from self._http.receive_data(frame)
        if self._unacknowledged >= WINDOW // 4:
            size = self._unacknowledged.to_bytes(4)
            self._socket.sendall(
                b"".join(WINDOW_UPDATE + n.to_bytes(4) + size for n in (0, stream))
            )
            self._unacknowledged = 0

    def _receive(self, deadline: float) -> None:
        """Send pending data, and receive the next bytes before the deadline."""
        try:
            if pending := self._http.data_to_send():
                self._socket.sendall(pending)
        except OSError:
            # The server closed the connection. Reading raises its TLS alert, if there is one.
            self._socket.recv(1)
            raise
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            raise TimeoutError
        self._socket.settimeout(remaining)
        if not (received := self._socket.recv(TLS_RECORD_SIZE)):
            raise ConnectionResetError("the server closed the connection")
        self._unparsed += received


def _is_graceful_goaway(frame: bytes, stream: int) -> bool:
    """Tell whether a frame announces a shutdown that lets this stream finish (RFC 9113, 6.8)."""
    if frame[3] != GOAWAY or len(frame) < FRAME_HEADER_SIZE + 8:
        return False
    last_stream, error_code = struct.unpack_from(">II", frame, FRAME_HEADER_SIZE)
    return not error_code and stream <= last_stream


def _take_messages(received: bytearray) -> Iterator[bytes]:
    while len(received) >= 5:
        length = int.from_bytes(received[1:5])
        if received[0] or length > MAX_MESSAGE_SIZE:
            raise ValueError("a gRPC message is compressed or too long")
        if len(received) < 5 + length:
            return
        message = bytes(received[5 : 5 + length])
        del received[: 5 + length]
        yield message
