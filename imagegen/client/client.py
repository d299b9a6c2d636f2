"""A client for etcd over mutual TLS: its gRPC API, as etcdctl uses it, and its HTTP paths.

Only this module handles answers that do not come from etcd.
"""

import http.client
import json
import re
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field, replace
from datetime import datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import urlsplit

from imagegen.base.callbacks import do_nothing
from imagegen.base.debug import log_duration
from imagegen.base.paths import exists, list_matching
from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.client import messages
from imagegen.client.direct import Dialer, dial_directly, parse_endpoint
from imagegen.client.errors import (
    Cause,
    HttpStatusError,
    RefusedError,
    UnreachableError,
    classify_connection_error,
    classify_refusal,
    create_invalid_response_error,
)
from imagegen.client.grpc import Connection, GrpcError
from imagegen.client.messages import MemberList, Status
from imagegen.client.protobuf import decode, encode
from imagegen.on_member.common.shared_crl import CRL_KEY_PREFIX
from imagegen.pki import pem
from imagegen.pki.import_files import decode_pem
from imagegen.pki.model import CLIENT_CA, DEFAULT_CLIENT, ONE_CA
from imagegen.store.generation import CLIENTS, has_one_ca, name_client_pair
from imagegen.store.links import locate_files

type MemberRunner = Callable[[Sequence[str], Sequence[str]], dict[str, str]]

#: Default seconds to wait for an answer.
TIMEOUT = 5.0
#: Seconds to wait for an answer to a change. etcd itself waits seven seconds for a busy quorum
#: (ReqTimeout in its configuration).
PATIENCE = 15.0


class SystemClock:
    """The clock of this machine. Tests with a simulated cluster use a simulated clock."""

    def now(self) -> float:
        """Return the seconds since an arbitrary instant."""
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        """Wait for some seconds."""
        time.sleep(seconds)

    def run_concurrently[Result](
        self, tasks: Sequence[Callable[[], Result]], *, within: float
    ) -> list[Result | None]:
        """Return the result of each task; None if it took too long. Such a task keeps running."""
        results: list[Result | None] = [None] * len(tasks)

        def run(index: int) -> None:
            results[index] = tasks[index]()

        threads = [Thread(target=run, args=(index,), daemon=True) for index in range(len(tasks))]
        for thread in threads:
            thread.start()
        deadline = time.monotonic() + within
        for thread in threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        return list(results)


@dataclass(slots=True)
class PasswordLogin:
    """An etcd user with a password, and the token that etcd returned for it."""

    name: str
    password: bytes = field(repr=False)
    #: None until etcd has returned a token.
    token: str | None = field(default=None, repr=False)
    #: False once etcd has answered that its authentication is disabled.
    is_needed: bool = True


@frozen
class HttpResponse:
    """An HTTP response, with the cluster, the time and the certificate of the server."""

    url: str
    body: bytes = field(repr=False)
    #: The cluster ID that etcd sends in a header at the peer port; 0 without this header.
    cluster_id: int
    #: The server's clock when it answered, in whole seconds.
    server_time: datetime | None
    #: The server's certificate (DER).
    certificate: bytes = field(repr=False)

    @property
    def parsed_json(self) -> Any:
        """Return the parsed body; raise an UnreachableError if it is not JSON."""
        try:
            return json.loads(self.body)
        except ValueError:
            reason = "the response is not JSON"
            raise create_invalid_response_error(self.url, reason, self.certificate) from None


@dataclass(frozen=True, slots=True)
class Caller:
    """The credentials of a client: files with a CA, a certificate and its key.

    They are files because OpenSSL cannot load a key from memory. If etcd's authentication is
    enabled, the user is ``login.name``, or without a login the certificate's common name.
    """

    ca: Path
    certificate: Path
    key: Path
    timeout: float = TIMEOUT
    login: PasswordLogin | None = None
    clock: SystemClock = field(default_factory=SystemClock, repr=False)
    dial: Dialer = field(default=dial_directly, repr=False)
    #: False to find out whether a server requires a client certificate.
    sends_certificate: bool = True
    #: Runs a command on the named members, and returns the outputs of those where it succeeds.
    #: None if imagegen may not use SSH.
    run_on_members: MemberRunner | None = field(default=None, repr=False)
    #: Receives the cluster ID of each member that answers a probe.
    note_cluster: Callable[[int], object] = field(default=do_nothing, repr=False)
    #: Whether a member may pause or leave although broken links or crashes then stop all writes.
    accepts_outage: bool = False

    def create_tls_context(self) -> ssl.SSLContext:
        """Create a context that trusts only this CA and presents the client certificate."""
        # create_default_context is stricter about CA certificates than etcd since Python 3.13, but
        # an imported CA has to work with both.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Like etcd, trust an intermediate CA without its root.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        # Accept weak CAs, as etcd does. Distributions raise the default security level of OpenSSL.
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        try:
            context.load_verify_locations(self.ca)
            if self.sends_certificate:
                context.load_cert_chain(self.certificate, self.key, password="")
        except OSError as error:
            raise ImagegenError(
                f"cannot load these credentials: {error.strerror or error}",
                where=f"{self.certificate}, {self.key}, {self.ca}",
                hint="if a file is missing, run `imagegen build SPEC --refresh`; otherwise run"
                " `imagegen check SPEC`",
            ) from None
        return context

    @property
    def user(self) -> str:
        """Return the user name that etcd's authentication uses for this client."""
        if self.login:
            return self.login.name
        name = str(self.certificate)
        chain = pem.parse_certificates(decode_pem(self.certificate.read_bytes(), name, name))
        return pem.get_common_name(chain[0])

    def connect(self, url: str) -> MemberClient:
        """Connect to a member's client URL. Use the result in a ``with`` statement."""
        return MemberClient(self, url)

    def fetch(self, url: str, path: str) -> HttpResponse:
        """Fetch a path from a member over HTTP."""
        with log_duration(f"GET {url}{path}"):
            return self._fetch(url, path)

    def _fetch(self, url: str, path: str) -> HttpResponse:
        context, address, certificate = self.create_tls_context(), urlsplit(url), b""
        host, port = parse_endpoint(url)
        connection = http.client.HTTPConnection(host, port, timeout=self.timeout)
        try:
            connection.sock = self.dial((host, port), self.timeout)
            if address.scheme == "https":
                connection.sock = tls = context.wrap_socket(connection.sock, server_hostname=host)
                certificate = tls.getpeercert(binary_form=True) or b""
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != 200:
                raise HttpStatusError(response.status, where=url)
            date = response.headers.get("Date")
            return HttpResponse(
                url=url,
                body=response.read(),
                cluster_id=int(response.headers.get("X-Etcd-Cluster-ID") or "0", 16),
                server_time=parsedate_to_datetime(date) if date else None,
                certificate=certificate,
            )
        except OSError as error:
            raise classify_connection_error(error, url, self.timeout, certificate) from error
        except (http.client.HTTPException, ValueError) as error:
            raise create_invalid_response_error(url, "it is not HTTP", certificate) from error
        finally:
            connection.close()


#: Type of a function that creates a cluster's caller from the directory of its store.
type CallerFactory = Callable[[Path], Caller]


def create_caller(store: Path, timeout: float = TIMEOUT, *, client: str = DEFAULT_CLIENT) -> Caller:
    """Return a client of a store. Its files are read only when it connects."""
    store, pair = locate_files(store), name_client_pair(client)
    ca = store / pem.name_certificate_file(ONE_CA if has_one_ca(store) else CLIENT_CA)
    certificate, key = store / pem.name_certificate_file(pair), store / pem.name_key_file(pair)
    return Caller(ca=ca, certificate=certificate, key=key, timeout=timeout)


def caller_as(user: str, password: bytes | None) -> CallerFactory:
    """Return a factory for callers that act as an etcd user.

    Without a password, use the client certificate in the store with the user as common name.
    """

    def create(store: Path) -> Caller:
        if password is not None:
            return replace(create_caller(store), login=PasswordLogin(user, password))
        if not exists(store):  # the command explains a missing store
            return create_caller(store)
        for file in list_matching(locate_files(store) / CLIENTS, "[!.]*.pem"):
            caller = create_caller(store, client=file.stem)
            if exists(caller.key) and caller.user == user:
                return caller
        message = f"no client in the store has the common name {user}"
        hint = (
            "pass --password-file FILE, or add the client to the spec and run: imagegen build SPEC"
            " --refresh"
        )
        raise ImagegenError(message, where=str(store / CLIENTS), hint=hint)

    return create


class MemberClient(AbstractContextManager["MemberClient"]):
    """A connection to the etcd of one member."""

    def __init__(self, caller: Caller, url: str) -> None:
        self._caller, self._url = caller, url
        context = caller.create_tls_context()
        self.certificate = b""
        #: Whether the member can exchange a password for a token, which needs a quorum.
        self._can_authenticate = True
        with self._convert_errors(), log_duration(f"connect to {url}"):
            self._connection = Connection(url, context, caller.timeout, caller.dial)
        #: The server's certificate (DER).
        self.certificate = self._connection.certificate

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def fetch_status(self) -> Status:
        """Return the member's status."""
        return self.call(messages.STATUS, messages.EmptyMessage())

    def read_with_quorum(self) -> None:
        """Perform a linearizable read, which needs a quorum, of a key that does not exist.

        Unlike /health in etcd 3.4, this adds nothing to the raft log.
        """
        self.call(messages.RANGE, messages.RangeRequest(key=b"\0", limit=1, keys_only=True))

    def count_keys(self) -> int:
        """Return the number of keys without imagegen's own, even without a quorum."""

        def count(start: bytes, end: bytes) -> int:
            request = messages.CountRequest(
                key=start, range_end=end, serializable=True, count_only=True
            )
            return self.call(messages.COUNT, request).count

        return count(b"\0", b"\0") - count(CRL_KEY_PREFIX, _get_range_end(CRL_KEY_PREFIX))

    def read_prefix(self, prefix: bytes, *, keys_only: bool) -> tuple[messages.KeyValue, ...]:
        """Return the keys that begin with a prefix, which must end with a slash."""
        end = _get_range_end(prefix)
        request = messages.PrefixRequest(key=prefix, range_end=end, keys_only=keys_only)
        return self.call(messages.READ, request).items

    def delete_unless_changed(self, key: bytes, revision: int) -> None:
        """Delete one key, unless it has changed after a revision."""
        condition = messages.OlderThan(result=2, target=2, key=key, revision=revision + 1)
        deletion = messages.Deletion(request=messages.PrefixRequest(key=key))
        self.call(
            messages.TRANSACTION, messages.Transaction(conditions=(condition,), steps=(deletion,))
        )

    def hash_keys(self, revision: int) -> messages.HashKvResponse:
        """Return the hash of all keys up to a revision; 0 means the current revision.

        The member reads its whole database for this, and delays writes meanwhile.
        """
        return self.call(messages.HASH_KV, messages.HashKvRequest(revision=revision))

    def list_members(self) -> MemberList:
        """Return the member list as this member knows it; works without quorum."""
        return self.call(messages.MEMBERS, messages.EmptyMessage())

    def add_learner(self, peer_urls: tuple[str, ...]) -> messages.MemberAddResponse:
        """Add a member without a vote."""
        request = messages.MemberAddRequest(peer_urls=peer_urls, is_learner=True)
        return self.call(messages.ADD, request)

    def promote_member(self, member_id: int) -> None:
        """Give a learner its vote; etcd refuses until the learner has caught up."""
        self.call(messages.PROMOTE, messages.MemberUpdateRequest(member_id=member_id))

    def update_peer_urls(self, member: messages.ListedMember) -> None:
        """Write a member's peer URLs to the cluster's member list again, without a change."""
        request = messages.MemberUpdateRequest(
            member_id=member.member_id, peer_urls=member.peer_urls
        )
        self.call(messages.UPDATE, request)

    def remove_member(self, member_id: int) -> None:
        """Remove a member permanently: its ID cannot be used again."""
        self.call(messages.REMOVE, messages.MemberUpdateRequest(member_id=member_id))

    def move_leader(self, member_id: int) -> None:
        """Transfer leadership to another member; this one must be the leader."""
        self.call(messages.MOVE_LEADER, messages.MemberUpdateRequest(member_id=member_id))

    def compact(self, revision: int) -> None:
        """Delete the history before a revision on all members, and wait for this member."""
        self.call(messages.COMPACT, messages.CompactionRequest(revision=revision, physical=True))

    def defragment(self) -> None:
        """Rewrite this member's database without its free pages. It serves no clients meanwhile."""
        self.call(messages.DEFRAGMENT, messages.EmptyMessage())

    def disarm_nospace(self, member_id: int) -> None:
        """Disarm the alarm NOSPACE that a member has raised."""
        action, alarm = messages.DISARM, messages.NOSPACE
        self.call(
            messages.ALARM, messages.AlarmRequest(action=action, member_id=member_id, alarm=alarm)
        )

    def stream_snapshot(self) -> Iterator[bytes]:
        """Return the member's database in chunks. The last 32 bytes are its SHA-256 digest."""
        return (chunk.blob for chunk in self.stream(messages.SNAPSHOT, messages.EmptyMessage()))

    def call[Response](self, call: messages.Call[Response], request: object) -> Response:
        """Send a request that has exactly one response."""
        responses = list(self.stream(call, request))
        if len(responses) != 1:
            reason = f"{len(responses)} messages instead of one"
            raise create_invalid_response_error(self._url, reason, self.certificate)
        return responses[0]

    def stream[Response](
        self, call: messages.Call[Response], request: object
    ) -> Iterator[Response]:
        """Send a request and return its responses. Renew an expired token once."""
        has_responses = False
        try:
            for response in self._send(call, request):
                yield response
                has_responses = True
        except RefusedError as error:
            login = self._caller.login
            is_expired = re.search("invalid auth token|auth store is old", error.message)
            if has_responses or not login or not is_expired:
                raise
            login.token, login.is_needed = None, True
            yield from self._send(call, request)

    def _send[Response](self, call: messages.Call[Response], request: object) -> Iterator[Response]:
        login = self._caller.login
        can_authenticate = self._can_authenticate and call is not messages.AUTHENTICATE
        if login and login.is_needed and login.token is None and can_authenticate:
            self._log_in(login)
        metadata = [("token", login.token)] if login and login.token else []
        with self._convert_errors(call.right), log_duration(f"gRPC {self._url}{call.path}"):
            for data in self._connection.call(call.path, encode(request), metadata):
                response = decode(call.answer, data)
                header = getattr(response, "header", None)
                if header and not header.cluster_id:
                    raise ValueError("a response without a header")
                yield response

    def _log_in(self, login: PasswordLogin) -> None:
        """Exchange the password for a token. Without a quorum, continue with the certificate."""
        request = messages.AuthenticateRequest(name=login.name, password=login.password)
        try:
            login.token = self.call(messages.AUTHENTICATE, request).token.decode("ascii")
        except UnreachableError as error:
            if error.cause is not Cause.SILENT:
                raise
            self._can_authenticate = False
        except RefusedError as error:
            if "not enabled" in error.message:
                login.is_needed = False
            elif error.is_temporary or "learner" in error.message:
                self._can_authenticate = False
            else:
                raise

    @contextmanager
    def _convert_errors(self, right: str = "") -> Iterator[None]:
        """Convert connection errors to the exceptions of :mod:`imagegen.client.errors`."""
        url, timeout = self._url, self._caller.timeout
        try:
            yield
        except GrpcError as error:
            # Without a token, etcd uses the common name of the certificate.
            login, caller = self._caller.login, self._caller
            unchecked_user = login.name if login and not self._can_authenticate else ""
            raise classify_refusal(
                error.message,
                url=url,
                code=error.code,
                user=replace(caller, login=None).user if unchecked_user else caller.user,
                right=right,
                unchecked_user=unchecked_user,
            ) from error
        except OSError as error:  # before ValueError, because some TLS errors are both
            raise classify_connection_error(error, url, timeout, self.certificate) from error
        except ValueError as error:
            raise create_invalid_response_error(url, str(error), self.certificate) from error


def _get_range_end(prefix: bytes) -> bytes:
    """Return the first key after those with a prefix that ends with a slash."""
    return prefix[:-1] + b"0"
