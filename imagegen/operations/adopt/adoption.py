"""Adopt a running cluster: write its spec, and a store with its IDs and its CAs.

The cluster does not change. Its members are recorded as adopted, and the record has no initial
members. So every seed joins the running cluster, and none can bootstrap a second one.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from datetime import datetime
from pathlib import Path
from urllib.parse import urlsplit

from imagegen._version import __version__
from imagegen.base.files import open_new_file, read_small_file
from imagegen.base.paths import exists
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ProblemsError,
    ResultWithProblems,
    create_warning,
    explain_os_errors,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.client.client import Caller
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import MemberAdopted
from imagegen.etcd.quota import QUOTA, format_quota, read_quota
from imagegen.operations.adopt import authorities, obstacles
from imagegen.operations.adopt.authorities import CaFiles
from imagegen.operations.adopt.client_changes import OldService, find_client_changes
from imagegen.operations.adopt.client_port import ClientPort, ask_client_ports
from imagegen.operations.adopt.new_spec import NewSpec
from imagegen.operations.adopt.old_settings import (
    listens_everywhere,
    read_old_settings,
    select_settings,
)
from imagegen.operations.adopt.survey import Survey, choose_client_url, survey_cluster
from imagegen.pki.chain import Chain
from imagegen.pki.import_files import decode_pem
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import DEFAULT_CLIENT, Pki, Role
from imagegen.pki.passphrase import Passphrase
from imagegen.pki.pem import get_common_name, get_sans, parse_certificates
from imagegen.pki.strict_clients import check_strict_chain
from imagegen.specification.model import Spec
from imagegen.store.identity import determine_identity
from imagegen.store.record import ClientAdopted, ClusterRecord
from imagegen.store.renamed import find_other_names
from imagegen.store.store import Store


@frozen
class AdoptionRequest:
    """The cluster to adopt, how to connect to it, and where to write its spec and its store."""

    name: str
    endpoint: str
    #: The operator's credentials. Its ``ca`` is the CA of servers and clients.
    caller: Caller
    ca_key: Path | None
    #: The CA of peers, if they have their own.
    peer_ca: Path | None = None
    peer_ca_key: Path | None = None
    #: A member's configuration file.
    config: Path | None = None
    spec: Path
    pki: Path
    now: datetime
    passphrase: Passphrase = field(default=None, repr=False)


@frozen
class Adoption(ResultWithProblems):
    """The spec and the store of a running cluster, before they are saved."""

    spec: Spec
    spec_text: str
    record: ClusterRecord
    pki: Pki = field(repr=False)
    #: Whether etcd's authentication is enabled, so that later commands need a user.
    has_authentication: bool


def check_endpoint(endpoint: str) -> None:
    """Raise an error unless the endpoint is one URL with TLS."""
    try:
        url = urlsplit(endpoint)
        is_valid = url.scheme in ("http", "https") and url.hostname and url.port
    except ValueError:
        is_valid = False
    if not is_valid:
        hint = "Pass the client URL of one member, such as https://10.0.0.11:2379"
        raise ImagegenError(f"{endpoint!r} is not a URL with a port", where="--endpoint", hint=hint)
    if url.scheme == "http":
        raise ProblemsError([obstacles.explain_plain_http("--endpoint", endpoint)])


def plan_adoption(request: AdoptionRequest) -> Adoption:
    """Ask the cluster, check that new members can take its place, and return what to save."""
    check_endpoint(request.endpoint)
    _check_spec_is_new(request.spec)
    ca, peer_ca = _list_ca_files(request)
    old_settings = read_old_settings(request.config) if request.config else {}
    _check_credentials(request.caller)
    client_chain = _read_client_chain(request.caller.certificate)

    survey = survey_cluster(request.caller, request.endpoint)
    raise_errors(obstacles.find_obstacles(survey, _list_etcdctl_options(request)))
    draft, warnings = _draft_spec(request, survey, old_settings)

    now, passphrase = request.now, request.passphrase
    cas = authorities.read_authorities(draft.parse(), ca, peer_ca, now=now, passphrase=passphrase)
    with authorities.open_test_callers(request.caller, cas, now=now, passphrase=passphrase) as test:
        raise_errors(untested := authorities.check_trust(test, draft.members))
        has_authentication = authorities.has_authentication(test[Role.SERVER], request.endpoint)
        ports = ask_client_ports(test[Role.SERVER], draft.members)
    draft = _add_server_names(draft, ports)
    if has_authentication:
        draft = _add_admin(draft, request.caller)

    spec = draft.parse()
    record = create_record(spec, survey.cluster_id, draft.members, now)
    if common_name := get_common_name(client_chain[0]):
        record = record.add_event(ClientAdopted(at=now, common_name=common_name))
    _check_store_is_new(spec, record, Store(request.pki, spec.cluster))
    cluster = Cluster(spec=spec, identity=determine_identity(spec, record, now=now))
    old = OldService(
        survey=survey,
        ports=ports,
        has_authentication=has_authentication,
        settings=old_settings,
        client_chain=client_chain,
    )
    trusted = parse_certificates(cas.ca.certificate_pem)
    changes = list(find_client_changes(old, cluster, trusted))
    changes += check_strict_chain(trusted, f"--ca ({ca.certificate})", (ca.certificate, ca.key))
    raise_errors(changes)
    return Adoption(
        spec=spec,
        spec_text=draft.format(),
        record=record,
        pki=issue_pki(cluster, stored=cas, now=now, passphrase=passphrase).pki,
        has_authentication=has_authentication,
        problems=(*warnings, *untested, *changes),
    )


def save_adoption(adoption: Adoption, request: AdoptionRequest) -> None:
    """Save the store, then the spec: without its store, the spec would build a new cluster.

    If the store exists because an earlier run was interrupted, only write the spec.
    """
    store = Store(request.pki, adoption.spec.cluster)
    hint = "choose another file with -o"
    with (
        explain_os_errors(request.spec, "cannot write", hint),
        open_new_file(request.spec, mode=0o666) as file,
        store.lock(),
    ):
        _check_store_is_new(adoption.spec, adoption.record, store)
        if store.is_empty:
            store.save(adoption.record, adoption.pki)
        file.write(adoption.spec_text.encode())


def _check_spec_is_new(path: Path) -> None:
    if exists(path):
        hint = (
            "Choose another file with -o. If you already adopted this cluster, run: "
            "imagegen status SPEC"
        )
        raise ImagegenError("already exists", where=str(path), hint=hint, kind="file-exists")


def _check_store_is_new(spec: Spec, record: ClusterRecord, store: Store) -> None:
    """Raise an error if the store is in use, or another store has this cluster."""
    for other in find_other_names(spec, store):
        if other.cluster_id == record.cluster_id:
            raise ImagegenError(
                "already has this cluster",
                where=str(store.path.with_name(other.cluster)),
                hint=f"Use the spec with `cluster: {other.cluster}`",
                kind="already-adopted",
            )
    stored = store.load()
    if stored is None:
        return
    if stored.record.cluster_id != record.cluster_id:
        hint = "Choose another cluster name, or another directory with --pki DIR"
        raise ImagegenError(
            "this store belongs to another cluster", where=str(store.path), hint=hint
        )
    if stored.record.built_members or stored.record.current_members != record.current_members:
        hint = (
            "To continue the migration, run `imagegen status SPEC` with the spec that `adopt` wrote"
            " earlier. To adopt the cluster again, pass an empty directory with --pki"
        )
        raise ImagegenError(
            "already has this cluster", where=str(store.path), hint=hint, kind="already-adopted"
        )


def _list_ca_files(request: AdoptionRequest) -> tuple[CaFiles, CaFiles | None]:
    """Return the files of the CA, and those of the peers' CA if they have their own."""
    if request.ca_key is None:
        raise ProblemsError([obstacles.explain_missing_key("--ca-key")])
    ca = CaFiles(certificate=request.caller.ca, key=request.ca_key)
    if request.peer_ca is None:
        return ca, None
    if request.peer_ca_key is None:
        raise ProblemsError([obstacles.explain_missing_key("--peer-ca-key")])
    return ca, CaFiles(certificate=request.peer_ca, key=request.peer_ca_key)


def _check_credentials(caller: Caller) -> None:
    for path in (caller.ca, caller.certificate, caller.key):
        with explain_os_errors(path):
            _read_pem(path)  # OpenSSL would not name another format or encoding
    try:
        caller.create_tls_context()
    except ImagegenError as error:
        hint = "Pass PEM files: the CA with --ca, a client certificate with --cert, and its "
        hint += "unencrypted key with --key"
        raise ProblemsError(replace(problem, hint=hint) for problem in error.problems) from None


def _read_pem(path: Path) -> str:
    return decode_pem(read_small_file(path), str(path), str(path))


def _read_client_chain(path: Path) -> Chain:
    try:
        return parse_certificates(_read_pem(path))
    except ValueError as error:
        hint = "Pass another client certificate with --cert"
        raise ImagegenError(str(error), where=str(path), hint=hint) from None


def _list_etcdctl_options(request: AdoptionRequest) -> list[str]:
    caller = request.caller
    files = [f"--cacert={caller.ca}", f"--cert={caller.certificate}", f"--key={caller.key}"]
    user = [f"--user={caller.login.name}"] if caller.login else []
    return [f"--endpoints={request.endpoint}", *files, *user]


def _draft_spec(
    request: AdoptionRequest, survey: Survey, old_settings: Mapping[str, str]
) -> tuple[NewSpec, list[Problem]]:
    """Return the spec for the running cluster, and warnings about settings that may differ."""
    settings, warnings = select_settings(old_settings, survey.version, request.config or Path())
    quota, quota_warnings = _choose_quota(survey, settings)
    draft = NewSpec(
        cluster=request.name,
        members=_list_members(survey, request.now),
        version=survey.version,
        quota=quota,
        settings={name: value for name, value in settings.items() if name != QUOTA},
        has_config=bool(old_settings),
        listens_everywhere=listens_everywhere(old_settings),
    )
    return draft, [*warnings, *quota_warnings]


def _add_server_names(draft: NewSpec, ports: Iterable[ClientPort]) -> NewSpec:
    certificates = {port.member.name: port.certificate for port in ports if port.certificate}
    names = {name: set(map(str, get_sans(item))) for name, item in certificates.items()}
    return replace(draft, server_names=names)


def _add_admin(draft: NewSpec, caller: Caller) -> NewSpec:
    """Give the store a certificate for the operator's etcd user, unless that has a password."""
    if caller.login or caller.user == DEFAULT_CLIENT:
        return draft
    return replace(draft, admin=caller.user)


def _list_members(survey: Survey, now: datetime) -> list[MemberAdopted]:
    return [
        MemberAdopted(
            at=now,
            name=member.name,
            member_id=member.member_id,
            peer_url=member.peer_urls[0],
            client_url=choose_client_url(member),
        )
        for member in survey.members
    ]


def _choose_quota(survey: Survey, settings: dict[str, str]) -> tuple[int, list[Problem]]:
    """Return the quota for new members, and a warning if it is only a guess."""
    quota = survey.quota or read_quota(settings)
    if survey.quota or QUOTA in settings:
        return quota, []
    quota = max(quota, 2 * survey.database_size)
    message = (
        f"{format_quota(quota)} is a guess, because imagegen cannot read the members' /metrics"
    )
    hint = "If ETCD_QUOTA_BACKEND_BYTES is set on the old members, set etcd.quota to the same value"
    return quota, [create_warning("etcd.quota", message, hint)]


def create_record(
    spec: Spec, cluster_id: int, members: Iterable[MemberAdopted], now: datetime
) -> ClusterRecord:
    """Return the record. Its token is new, because joining members do not need the real one."""
    identity = determine_identity(spec, None, now=now)
    record = ClusterRecord(
        cluster=spec.cluster,
        store_id=identity.store_id,
        token=identity.token,
        created=identity.created,
        cluster_id=cluster_id,
        members=(),
        imagegen_version=__version__,
    )
    for member in members:
        record = record.add_event(member)
    return record
