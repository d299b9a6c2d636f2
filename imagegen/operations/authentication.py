"""Make the users, roles and permissions of a running etcd cluster match the spec.

Each run compares the cluster with the spec, and makes only the missing changes. So it can be run
again after an interruption. Authentication is enabled last.
"""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from cryptography import x509

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    Severity,
    create_warning,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.base.yaml import format_yaml_word
from imagegen.builder.prepare import read_saved
from imagegen.client import messages
from imagegen.client.client import PATIENCE, Caller, CallerFactory, MemberClient, create_caller
from imagegen.client.errors import DeniedError
from imagegen.etcd.advisories import (
    SAFE_AUTHENTICATION,
    SAFE_AUTHENTICATION_HINT,
)
from imagegen.etcd.versions import Version
from imagegen.health.authentication_check import report_left_password
from imagegen.health.etcdctl import format_etcdctl
from imagegen.health.old_store import refuse_old_store
from imagegen.operations.member.agreement import wait_for_agreement
from imagegen.pki.issue import create_password
from imagegen.pki.model import Credential, Pki
from imagegen.pki.pem import get_common_name, parse_certificates
from imagegen.pki.sign import is_ca_name_of
from imagegen.session.client_files import render_client_files
from imagegen.session.expected import ExpectedCluster
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.seed_summary import summarize_client_files
from imagegen.session.session import OutputFiles, Session, open_session
from imagegen.specification.model import Spec
from imagegen.store.record import ClientAdopted
from imagegen.store.runs import UserStep
from imagegen.store.store import Store, parse_stored_certificate

#: etcd's name for its superuser, and for the role that permits everything.
ROOT = "root"
_ACCESS = {"read": 0, "write": 1, "readwrite": 2}


@frozen
class EtcdUser:
    """A user with its permissions: the access to each range of keys, as etcd encodes them.

    A user without the role root has a role with its own name.
    """

    name: str
    is_root: bool = False
    permissions: Mapping[tuple[bytes, bytes], int] = field(default_factory=dict)
    password: str | None = field(default=None, repr=False)

    @property
    def roles(self) -> set[str]:
        """Return the roles that the user needs."""
        return {ROOT} if self.is_root else {self.name} if self.permissions else set()

    @property
    def login(self) -> messages.AuthenticateRequest:
        """Return the name and the password. A user without a password gets a random one.

        If it were created without one, etcd would never accept a password for it later.
        """
        password = self.password or create_password()
        return messages.AuthenticateRequest(name=self.name, password=password.encode())


@frozen
class AccessState:
    """The users and roles in a running cluster, by name."""

    is_enabled: bool
    users: Mapping[str, set[str]]
    roles: Mapping[str, Mapping[tuple[bytes, bytes], int]]


@dataclass(frozen=True, slots=True)
class AccessChange:
    """A change to a running cluster, and the request that makes it."""

    description: str
    call: messages.Call[messages.EmptyMessage]
    request: Any


@frozen
class AccessPlan(ResultWithProblems):
    """The changes that are missing, in a safe order, and the URL of the member to send them to."""

    url: str
    is_enabled: bool
    changes: tuple[AccessChange, ...]
    #: Users that cannot read or write any key.
    without_access: tuple[str, ...]
    #: Users in etcd that are not in the spec. imagegen does not change them.
    unknown_users: tuple[str, ...]
    #: All users in etcd.
    present_users: frozenset[str] = frozenset()
    #: The etcdctl commands that delete these users, and the roles that only they have.
    removal_commands: tuple[str, ...] = ()
    #: Whether the plan would lock out clients from before `imagegen adopt` that the spec lacks.
    may_lock_out_old_clients: bool = False
    #: Users with a password in etcd that this store has never had. The plan would overwrite it.
    unknown_passwords: tuple[str, ...] = ()
    #: After a restore, the users that the plan does not give the store's password.
    left_passwords: tuple[str, ...] = ()


@dataclass
class _Passwords:
    """What must happen to the passwords of a cluster's users."""

    #: The users whose password is set. One without a password gets a random one.
    changed: list[EtcdUser] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    left: list[str] = field(default_factory=list)


def plan_authentication(
    session: Session, who: CallerFactory = create_caller, *, reset_passwords: bool = False
) -> AccessPlan:
    """Compare the running cluster with the spec. This includes a restore's step for users."""
    spec, store, now = session.spec, session.store, session.options.now
    if not spec.authentication:
        message = "the spec does not enable authentication"
        hint = (
            "to enable it, add `authentication: true` to the spec. To disable it on the running"
            " cluster, run `imagegen auth disable SPEC`"
        )
        raise ImagegenError(message, where=spec.cluster, hint=hint)
    expected = session.expected
    spec = expected.cluster.spec  # with the programs' clients
    users = list_users(spec, expected.stored.pki)
    caller = replace(who(store.path), timeout=PATIENCE)
    cluster_state = wait_for_agreement(expected, caller)
    url = cluster_state.choose_member_url()
    step = session.runs.due_users
    with caller.connect(url) as etcd:
        state = read_access_state(etcd)
        restore = None if reset_passwords else step
        passwords = _judge_passwords(etcd, users.values(), state, store, caller.user, restore)
    users |= {name: replace(users[name], password=None) for name in passwords.left}
    former = {*step.deleted_users} - users.keys() - {caller.user} if step else set()
    deletions = [
        AccessChange(f"delete user {name}", messages.USER_DELETE, messages.NameRequest(name=name))
        for name in sorted(former & state.users.keys())
    ]
    versions = {
        cluster_state.get_name(number): s.version for number, s in cluster_state.statuses.items()
    }
    problems = list(_check_versions(versions, is_enabled=state.is_enabled))
    problems += _check_operator(caller.user, users, state)
    if not state.is_enabled:
        problems += _find_locked_out(store, expected.stored.pki, spec, users, now)
        problems += _warn_of_unknown_clients(expected, users)
    raise_errors(problems)
    unknown_users = tuple(sorted(state.users.keys() - users.keys() - former))
    return AccessPlan(
        url=url,
        is_enabled=state.is_enabled,
        changes=(*deletions, *plan_changes(users.values(), state, passwords.changed)),
        without_access=tuple(name for name, user in users.items() if not user.roles),
        unknown_users=unknown_users,
        present_users=frozenset(state.users),
        removal_commands=tuple(
            format_etcdctl(store.path, cluster_state, arguments)
            for arguments in _list_removals(unknown_users, state)
        ),
        may_lock_out_old_clients=not state.is_enabled and _trusts_adopted_ca(expected),
        unknown_passwords=tuple(passwords.unknown),
        left_passwords=tuple(passwords.left),
        problems=tuple(problems),
    )


def _judge_passwords(
    etcd: MemberClient,
    users: Iterable[EtcdUser],
    state: AccessState,
    store: Store,
    operator: str,
    restore: UserStep | None,
) -> _Passwords:
    """Find the passwords that differ from the store.

    etcd checks passwords only while authentication is enabled. So set them all before that, except
    after a restore: the next plan can then check them.
    """
    result = _Passwords()
    is_new = state.users.keys() <= {ROOT, operator}  # first boot has set random passwords
    for user in users:
        can_check = state.is_enabled and user.name in state.users
        if restore and user.password and user.name in restore.rejected:
            # Another copy of the store has replaced all passwords that this one has had.
            result.left.append(user.name)
            if can_check and accepts_any(etcd, user, store.list_passwords(user.name)):
                result.changed.append(replace(user, password=None))
            continue
        if user.name not in state.users or (can_check and accepts_any(etcd, user, [user.password])):
            continue
        earlier = store.list_passwords(user.name) - {user.password}
        is_outdated = can_check and accepts_any(etcd, user, earlier)
        if not user.password:
            if is_outdated or (earlier and not can_check):
                result.changed.append(user)
        elif is_outdated or is_new or (restore and user.name in restore.accepted):
            result.changed.append(user)
        elif restore:
            result.left.append(user.name)
        else:
            result.changed.append(user)
            if can_check:
                result.unknown.append(user.name)
    return result


def _list_removals(names: Iterable[str], state: AccessState) -> Iterator[str]:
    """Yield etcdctl's arguments that delete each user, and its own role unless that is shared."""
    for name in names:
        if name.startswith("-") or not name.isprintable():
            continue  # etcdctl would read an option, or the terminal a control character
        yield f"user delete {shlex.quote(name)}"
        if [user for user, roles in state.users.items() if name in roles] == [name]:
            yield f"role delete {shlex.quote(name)}"


def list_users(spec: Spec, pki: Pki) -> dict[str, EtcdUser]:
    """Return the users of a spec by name: root, the operator's client and all others.

    Clients with the same common name are one user, with the permissions of all of them.
    """
    users = {ROOT: EtcdUser(name=ROOT, is_root=True)}
    if pki.client:
        operator = get_common_name(parse_certificates(pki.client.certificate_pem)[0])
        users[operator] = EtcdUser(name=operator, is_root=True)
    for client in spec.clients:
        user = users.get(client.user, EtcdUser(name=client.user))
        if client.has_password and client.user not in pki.passwords:
            message = "its password is not in the store yet"
            hint = "run `imagegen build SPEC --refresh`, which creates and saves it"
            raise ImagegenError(message, where=f"client {client.name}", hint=hint)
        permissions = dict(user.permissions)
        for grant in client.all_grants:
            keys, access = encode_prefix(grant.prefix), _ACCESS[grant.access]
            is_same = permissions.get(keys, access) == access
            permissions[keys] = access if is_same else _ACCESS["readwrite"]
        users[client.user] = replace(
            user,
            is_root=user.is_root or client.is_root,
            permissions=permissions,
            password=pki.passwords[client.user] if client.has_password else user.password,
        )
    return users


def encode_prefix(prefix: str) -> tuple[bytes, bytes]:
    """Return the first key with this prefix, and the first key after all of them.

    An empty prefix means all keys. UTF-8 does not contain the byte 255, so the last byte can always
    be incremented.
    """
    key = prefix.encode()
    return (key, key[:-1] + bytes([key[-1] + 1])) if key else (b"\0", b"\0")


def read_access_state(etcd: MemberClient) -> AccessState:
    """Read the users, roles and permissions of a running cluster."""

    def read_role(name: str) -> dict[tuple[bytes, bytes], int]:
        role = etcd.call(messages.ROLE_GET, messages.NameRequest(name=name))
        return {(item.key, item.range_end): item.access for item in role.permissions}

    def read_user(name: str) -> set[str]:
        return set(etcd.call(messages.USER_GET, messages.NameRequest(name=name)).names)

    empty = messages.EmptyMessage()
    return AccessState(
        is_enabled=etcd.call(messages.AUTH_STATUS, empty).enabled,
        users={name: read_user(name) for name in etcd.call(messages.USER_LIST, empty).names},
        roles={name: read_role(name) for name in etcd.call(messages.ROLE_LIST, empty).names},
    )


def plan_changes(
    users: Iterable[EtcdUser], state: AccessState, changed_passwords: Iterable[EtcdUser] = ()
) -> Iterator[AccessChange]:
    """Yield the missing changes: first new permissions, then the removal of permissions.

    User root is the first of ``users``, because its role must exist for the others.
    ``changed_passwords`` has existing users whose password in etcd may differ from the store. One
    that has lost its `password` in the spec gets a random one, which is not saved.
    """
    for user in users:
        yield from _plan_permissions(user, state)
    for user in changed_passwords:
        description = f"set the password of user {user.name}"
        if not user.password:
            description = f"end the password of user {user.name}"
        yield AccessChange(description, messages.USER_CHANGE_PASSWORD, user.login)
    for user in users:
        yield from _plan_revocations(user, state)
    if not state.is_enabled:
        yield AccessChange("enable authentication", messages.AUTH_ENABLE, messages.EmptyMessage())


def _plan_permissions(user: EtcdUser, state: AccessState) -> Iterator[AccessChange]:
    name, present = user.name, state.roles.get(user.name, {})
    if name in user.roles and name not in state.roles:
        request = messages.NameRequest(name=name)
        yield AccessChange(f"create role {name}", messages.ROLE_ADD, request)
    for (key, end), access in user.permissions.items() if name in user.roles - {ROOT} else ():
        if present.get((key, end)) != access:
            action = ("read", "write", "read and write")[access]
            permission = messages.Permission(access=access, key=key, range_end=end)
            description = f"permit role {name} to {action} {_describe_keys(key)}"
            grant = messages.GrantRequest(role=name, permission=permission)
            yield AccessChange(description, messages.ROLE_GRANT, grant)
    if name not in state.users:
        yield AccessChange(f"create user {name}", messages.USER_ADD, user.login)
    for role in sorted(user.roles - state.users.get(name, set())):
        request = messages.NameRequest(name=name, role=role)
        yield AccessChange(f"grant role {role} to user {name}", messages.USER_GRANT_ROLE, request)


def _plan_revocations(user: EtcdUser, state: AccessState) -> Iterator[AccessChange]:
    name = user.name
    for role in sorted(state.users.get(name, set()) - user.roles):
        description = f"revoke role {role} from user {name}"
        request = messages.NameRequest(name=name, role=role)
        yield AccessChange(description, messages.USER_REVOKE_ROLE, request)
    present = state.roles.get(name, {}) if name in user.roles - {ROOT} else {}
    for key, end in present.keys() - user.permissions.keys():
        description = f"forbid role {name} to use {_describe_keys(key)}"
        revocation = messages.RevokeRequest(role=name, key=key, range_end=end)
        yield AccessChange(description, messages.ROLE_REVOKE, revocation)


def _describe_keys(key: bytes) -> str:
    return "all keys" if key == b"\0" else f"keys from {key.decode(errors='replace')!r}"


def accepts_any(etcd: MemberClient, user: EtcdUser, passwords: Iterable[str | None]) -> bool:
    """Tell whether a user can log in with one of these passwords."""
    for password in filter(None, passwords):
        with suppress(DeniedError):
            if etcd.call(messages.AUTHENTICATE, replace(user, password=password).login).token:
                return True
    return False


def report_unknown_passwords(plan: AccessPlan) -> Iterator[Problem]:
    """Yield an error for each password that a plan may overwrite only with consent."""
    for name in plan.unknown_passwords:
        yield Problem(
            where=f"user {name}",
            what="has a password in etcd that this store has never had. Another copy of the store"
            " may have replaced it",
            hint="Use the newest copy of the store. If that copy is lost, set a new password with"
            " `imagegen auth rotate`. To set this store's password, run `imagegen auth apply SPEC"
            " --reset-passwords`",
            kind="unknown-password",
        )


def check_store(session: Session, who: CallerFactory) -> None:
    """Refuse an old copy of the store, which could give back a permission or a password."""
    expected, history, now = session.expected, session.known_stamps, session.options.now
    caller = replace(who(expected.store_path), timeout=PATIENCE)
    refuse_old_store(expected, history, wait_for_agreement(expected, caller), caller, now)


def _check_versions(versions: Mapping[str, str], *, is_enabled: bool) -> Iterator[Problem]:
    """Report members whose etcd version has known authentication bypasses."""
    for name, version in sorted(versions.items()):
        if not SAFE_AUTHENTICATION.includes(Version.parse(version)):
            yield Problem(
                where=name,
                what=f"runs etcd {version}, which has a known authentication bypass",
                hint=f"{SAFE_AUTHENTICATION_HINT}: imagegen upgrade SPEC",
                severity=Severity.WARNING if is_enabled else Severity.ERROR,
            )


def _check_operator(
    operator: str, users: Mapping[str, EtcdUser], state: AccessState
) -> Iterator[Problem]:
    """Check that the user of this command keeps the role root."""
    roles = users[operator].roles if operator in users else state.users.get(operator, set())
    if ROOT not in roles:
        message = (
            "would not have the root role after this change, so it could not run this command again"
        )
        hint = f"add `access: root` to this client in the spec, or omit --user {operator}"
        yield Problem(where=f"user {operator}", what=message, hint=hint)


def _find_locked_out(
    store: Store, pki: Pki, spec: Spec, users: Mapping[str, EtcdUser], now: datetime
) -> Iterator[Problem]:
    """Report valid client certificates for which the spec does not have a user."""
    clients = {client.name: client for client in spec.clients}
    for owner, certificate in store.list_valid_clients(pki, now):
        user, serial = get_common_name(certificate), certificate.serial_number
        revoke = f"imagegen certs revoke SPEC --serial {serial:x}"
        if owner in clients and _shares_key(certificate, pki.clients.get(owner)):
            revoke += (
                ". That also revokes its key, so first give the client a new one: imagegen certs"
                f" renew SPEC --client {owner} --new-keys"
            )
        if owner in clients and clients[owner].has_password:
            if user:
                yield create_warning(
                    f"client {owner}",
                    "has an old certificate with a common name, which etcd's gateway would reject",
                    "check that the client uses its new certificate and its password, then revoke"
                    f" the old certificate: {revoke}",
                )
        elif user not in users:
            reason = f"its user {user} is not in the spec" if user else "it has no common name"
            # Only clients with a password have certificates without a common name.
            setting = f", common_name: {format_yaml_word(user)}" if user else ", password: true"
            line = owner if owner == user else owner + setting
            add = (
                f"add `{{name: {line}}}` to `clients`. If you are sure that the client is retired,"
                " revoke its certificate instead: "
            )
            message = f"would be locked out: its certificate is valid, but {reason}"
            retire = "if the client no longer uses this certificate, revoke it: "
            hint = (retire if owner in clients else add) + revoke
            yield Problem(where=f"client {owner}", what=message, hint=hint)


def _shares_key(certificate: x509.Certificate, credential: Credential | None) -> bool:
    present = parse_stored_certificate(credential.certificate_pem) if credential else ()
    return any(other.public_key() == certificate.public_key() for other in present)


def _trusts_adopted_ca(expected: ExpectedCluster) -> bool:
    """Tell whether the cluster is adopted, and no rotation has replaced its CA of clients."""
    cluster, ca = expected.cluster, expected.stored.pki.ca
    return expected.record.is_adopted and not all(
        is_ca_name_of(item.subject, cluster.name) for item in parse_certificates(ca.certificate_pem)
    )


def _warn_of_unknown_clients(
    expected: ExpectedCluster, users: Mapping[str, EtcdUser]
) -> Iterator[Problem]:
    """Warn if the CA of clients was in use before imagegen got it."""
    imports = expected.cluster.spec.pki.imports
    if not (_trusts_adopted_ca(expected) or (imports and imports.ca)):
        return
    add = (
        "For each client that is still in use, add an entry to `clients`, such as"
        " `{{name: NAME, common_name: "
    )
    add += "{}, access: root}}`. Then run `imagegen build SPEC --refresh`"
    yield create_warning(
        "clients",
        "the CA may have signed certificates that are not in the store. etcd will deny access "
        "to any client whose common name does not match an etcd user",
        add.format("COMMON_NAME"),
    )
    for event in expected.record.events:
        if isinstance(event, ClientAdopted) and event.common_name not in users:
            name = format_yaml_word(event.common_name)
            message = "was passed to `imagegen adopt`, but is not in the spec"
            yield create_warning(
                f"certificate {name}", message, add.format(name), kind="locks-out-client"
            )


def apply_authentication(
    session: Session,
    *,
    who: CallerFactory = create_caller,
    announce: Callable[[AccessPlan], object],
    say: Callable[[str], object],
    reset_passwords: bool = False,
) -> None:
    """Make all missing changes, and report each change to ``say``. Then check the result.

    If etcd rejects a change, earlier changes remain, and the next run continues after them.
    ``reset_passwords`` also overwrites passwords that the store has never had. This completes a
    restore's step for users, and then fails for each password that the step has left.
    """
    make_plan = partial(plan_authentication, session, who, reset_passwords=reset_passwords)
    plan = make_plan()
    if plan.changes or session.runs.due_users:
        check_store(session, who)
    if not reset_passwords:
        raise_errors(report_unknown_passwords(plan))
    announce(plan)
    made = set[str]()
    while plan.changes:
        with _connect(session, who, plan.url) as etcd:
            for change in plan.changes:
                if change.description in made:
                    raise ImagegenError(
                        "etcd accepted this change, but it did not take effect:"
                        f" {change.description}",
                        where=session.spec.cluster,
                        hint="Password changes have no effect on users created with"
                        " --no-password. In that case, delete the user with `etcdctl user delete"
                        " NAME`, then run this command again",
                    )
                etcd.call(change.call, change.request)
                made.add(change.description)
                say(change.description)
        plan = make_plan()
    if session.runs.users:
        with open_session(session.loaded, session.options) as locked:
            locked.commit(runs=locked.runs.leave_passwords(plan.left_passwords))
        session.reload()
    raise_errors(map(report_left_password, plan.left_passwords))


def disable_authentication(session: Session, who: CallerFactory = create_caller) -> bool:
    """Disable authentication. Return False if it was disabled before. Users and roles remain."""
    with _connect(session, who) as etcd:
        if not etcd.call(messages.AUTH_STATUS, messages.EmptyMessage()).enabled:
            return False
        etcd.call(messages.AUTH_DISABLE, messages.EmptyMessage())
    return True


def rotate_password(
    loaded: LoadedSpec, options: Options, name: str, *, who: CallerFactory = create_caller
) -> tuple[Path, ...]:
    """Change the password of a client, and return the files that contain the new password.

    The new password is written to the store and to the files before etcd gets it. After an
    interruption, `imagegen auth apply` completes the change.
    """
    unlocked = Session(loaded, options)
    spec = unlocked.expected.cluster.spec
    users = [client.user for client in spec.clients if client.name == name and client.has_password]
    if not users:
        raise ImagegenError(
            f"{name} is not a client with a password",
            where=spec.cluster,
            hint="add `password: true` to the client in the spec, then run `imagegen build SPEC"
            " --refresh` and `imagegen auth apply SPEC`",
        )
    check_store(unlocked, who)
    with open_session(loaded, options) as session, _connect(session, who) as etcd:
        cluster, stored = read_saved(session).cluster, session.stored
        if users[0] not in etcd.call(messages.USER_LIST, messages.EmptyMessage()).names:
            message = "etcd does not have this user yet"
            hint = "create it: imagegen auth apply SPEC"
            raise ImagegenError(message, where=f"user {users[0]}", hint=hint)
        user = EtcdUser(name=users[0], password=(password := create_password()))
        pki = replace(stored.pki, passwords={**stored.pki.passwords, user.name: password})
        rendered = render_client_files(cluster, pki, session.templates, session.served)
        artifacts = [artifact for artifact in rendered if password.encode() in artifact.data]
        texts = summarize_client_files({str(item.path): item.data for item in artifacts}, pki)
        last = session.last_build
        session.commit(
            pki=pki,
            files=OutputFiles(directory=session.directory, artifacts=artifacts),
            build=replace(last, client_files={**last.client_files, **texts}),
        )
        if not options.dry_run:
            etcd.call(messages.USER_CHANGE_PASSWORD, user.login)
            if session.runs.users:
                session.commit(runs=session.runs.note_new_password(user.name))
    return tuple(options.output / spec.cluster / artifact.path for artifact in artifacts)


def _connect(session: Session, who: CallerFactory, url: str = "") -> MemberClient:
    """Connect to the member with this URL, or to any member that has a quorum."""
    expected = session.expected
    caller: Caller = replace(who(expected.store_path), timeout=PATIENCE)
    return caller.connect(url or wait_for_agreement(expected, caller).choose_member_url())
