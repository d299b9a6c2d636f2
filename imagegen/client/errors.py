"""Errors of requests to a running cluster, by cause."""

import ssl
from enum import StrEnum

from imagegen.base.problems import ImagegenError, Problem
from imagegen.client.grpc import SilentError

NO_ROUTE_HINT = (
    "If this machine has no route to the members, use SSH: pass --ssh, or set `ssh.jump_host` in"
    " the spec."
)


class Cause(StrEnum):
    """The reasons why a request has no answer, by the stage that the connection reached."""

    #: No connection: the machine is off, has another address, or a firewall drops packets.
    UNREACHABLE = "unreachable"
    #: The connection was refused: no program is listening at the port, or a firewall rejects it.
    CLOSED = "closed"
    #: The connection was accepted, but the request timed out.
    SILENT = "silent"
    #: The TLS handshake failed, for another reason than a certificate.
    NO_TLS = "no TLS"
    #: imagegen rejected the server's certificate.
    SERVER_CERTIFICATE = "server certificate"
    #: The server rejected imagegen's certificate with a TLS alert.
    CLIENT_CERTIFICATE = "client certificate"
    #: The server closed the connection without giving a reason.
    DISCONNECTED = "disconnected"
    #: The response is not one that a known version of etcd sends.
    INVALID_RESPONSE = "invalid response"


class UnreachableError(ImagegenError):
    """A URL does not answer, or a program other than etcd answers.

    ``certificate`` is the server's certificate (DER) if it was accepted, else empty.
    """

    def __init__(
        self, what: str, *, where: str, cause: Cause = Cause.UNREACHABLE, certificate: bytes = b""
    ) -> None:
        super().__init__(what, where=where)
        self.cause, self.certificate = cause, certificate


def get_cause(error: Exception | None) -> Cause | None:
    """Return why a request has no answer; None if there is an answer, or another error."""
    return error.cause if isinstance(error, UnreachableError) else None


def create_invalid_response_error(where: str, reason: str, certificate: bytes) -> UnreachableError:
    """Create the error for an answer that cannot come from etcd."""
    message, cause = f"does not appear to be etcd: {reason}", Cause.INVALID_RESPONSE
    return UnreachableError(message, where=where, cause=cause, certificate=certificate)


class RefusedError(ImagegenError):
    """etcd answered with an error; ``message`` is from etcd, ``code`` from gRPC."""

    def __init__(self, message: str, *, where: str, code: int = 0) -> None:
        super().__init__(f"etcd returned an error: {message}", where=where)
        self.message, self.code = message, code

    @property
    def is_temporary(self) -> bool:
        """Tell whether a later attempt may succeed: there was no quorum, or not enough time."""
        return self.code in (4, 8, 14)  # DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNAVAILABLE


class HttpStatusError(RefusedError):
    """etcd answered an HTTP request with another status than 200."""

    def __init__(self, status: int, *, where: str) -> None:
        super().__init__(f"HTTP status {status}", where=where)
        self.status = status


class DeniedError(RefusedError):
    """etcd's authentication is enabled, and the user does not exist or lacks a permission."""


#: etcd's messages for missing users and permissions, and the reason to report. The gRPC codes
#: differ by call and version.
_DENIAL_REASONS = {
    "permission denied": "permission denied for user {}",
    "user not found": "permission denied because user {} does not exist",
    "user name not found": "permission denied because user {} does not exist",
    "user name is empty": "permission denied because imagegen's client certificate has no common "
    "name",
    "invalid user ID or password": "user {} does not exist, or the password is incorrect",
}


def classify_refusal(
    message: str, *, url: str, code: int, user: str, right: str, unchecked_user: str = ""
) -> RefusedError:
    """Return the error for a request that etcd rejected: denied to ``user``, or another reason.

    ``right`` is what the request needs if etcd's authentication is enabled. ``unchecked_user`` is
    the user whose password etcd could not check, or empty.
    """
    reason = next((reason for text, reason in _DENIAL_REASONS.items() if text in message), "")
    if not reason:
        return RefusedError(message, where=url, code=code)
    reason = reason.format(user)
    hint = (
        f"This request needs {right}. Set this up with `etcdctl user add` and `etcdctl user "
        "grant-role`, or use another user: --user NAME"
    )
    if unchecked_user:
        reason += f"; without quorum, etcd cannot check the password of {unchecked_user}"
        hint = (
            f"This request needs {right}. Omit the password: --user {unchecked_user} then"
            " authenticates with the client certificate whose common name is that user name. If"
            " the store has no such certificate, add the client to the spec and run `imagegen"
            " build SPEC`."
        )
    error = DeniedError(message, where=url, code=code)
    error.problems = (
        Problem(where=url, what=f"etcd rejected the request: {reason}", hint=hint, kind="denied"),
    )
    return error


def classify_connection_error(
    error: OSError, url: str, timeout: float, certificate: bytes
) -> UnreachableError:
    """Return the error for a connection that failed or broke off."""
    cause, message = Cause.UNREACHABLE, error.strerror or repr(error)
    if isinstance(error, ssl.SSLCertVerificationError):
        cause = Cause.SERVER_CERTIFICATE
        message = f"certificate verification failed: {error.verify_message}"
    elif isinstance(error, ConnectionRefusedError):
        cause, message = Cause.CLOSED, "Connection refused"
    elif isinstance(error, ConnectionError | ssl.SSLEOFError | ssl.SSLZeroReturnError):
        cause, message = Cause.DISCONNECTED, "connection closed without a reason"
    elif isinstance(error, ssl.SSLError):
        reason = error.reason or str(error)
        is_certificate_alert = "CERTIFICATE" in reason or "UNKNOWN_CA" in reason
        cause = Cause.CLIENT_CERTIFICATE if is_certificate_alert else Cause.NO_TLS
        message = f"TLS failed: {reason}"
    elif isinstance(error, TimeoutError):
        cause = Cause.SILENT if isinstance(error, SilentError) else Cause.UNREACHABLE
        message = f"no answer within {timeout:g} s"
    return UnreachableError(message, where=url, cause=cause, certificate=certificate)


def describe_error(error: Exception | None) -> str:
    """Return the message of an error without its place and hint."""
    return error.problems[0].what if isinstance(error, ImagegenError) else str(error or "")
