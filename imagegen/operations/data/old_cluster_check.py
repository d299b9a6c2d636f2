"""Check that the old cluster is stopped before a new cluster with the same name replaces it.

``build --new-cluster`` gives the store a new token and new IDs. Old members that are still running
would keep serving clients under the old IDs, and no seed built later would match them.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from cryptography import x509

from imagegen.base.problems import ImagegenError, Problem, create_note, create_warning, raise_errors
from imagegen.client.client import Caller, CallerFactory
from imagegen.client.direct import Dialer
from imagegen.client.errors import NO_ROUTE_HINT
from imagegen.client.handshake import fetch_all_certificates
from imagegen.etcd.destructive_advice import suggest_rescue_of_all
from imagegen.health.probe import MemberProbe, parse_peer_response, probe_client_port
from imagegen.pki import pem
from imagegen.pki.chain import is_issued_by
from imagegen.pki.model import Pki, Role
from imagegen.specification.model import Spec
from imagegen.store.generation import name_member_pair
from imagegen.store.identity import create_unbuilt_cluster
from imagegen.store.links import locate_files
from imagegen.store.record import ClusterRecord
from imagegen.store.store import Store

STOP_FIRST = (
    "If this spec is for a second cluster, change its `cluster`. Otherwise stop etcd on the old"
    " members first. Keep their disks: they may have writes that the new cluster lacks. To leave"
    " the old cluster running, for example while you test in a lab, build with --offline"
)


def check_old_cluster_stopped(
    spec: Spec,
    pki: Path,
    who: CallerFactory,
    *,
    is_restore: bool = False,
    built_urls: Sequence[tuple[str, str]] = (),
    announce: Callable[[Iterable[str]], None],
) -> list[Problem]:
    """Raise an error if an old member still answers. Return notes on members that do not answer.

    The members are always asked, because a cluster can run without imagegen having seen it.
    ``announce`` gets the URLs first. With ``is_restore``, the old disks may have newer data than
    the snapshot. ``built_urls`` has the names and URLs in the last output, which are also asked if
    the store is missing.

    A member is recognised at either port by a certificate from one of the store's CAs, or by one
    with its address or name: the store of the old cluster may be lost. A member that lost its data
    answers through the first-boot program until it joins a cluster.
    """
    store = Store(pki, spec.cluster)
    stored = store.load()
    roots = [
        certificate
        for authority in (stored.pki.authorities if stored else ())
        for certificate in pem.parse_certificates(authority.certificate_pem)
    ]
    urls = list(_list_urls(spec, stored.record if stored else None))
    if not stored:
        urls = list(dict.fromkeys((*built_urls, *urls)))
    announce(url for _, url in urls)
    dial = who(store.path).dial
    served = fetch_all_certificates((url for _, url in urls), dial)
    problems, without_data, unreachable = [], [], []
    for name, url in urls:
        certificates = served[url]
        if certificates is None:
            unreachable.append(name)
        elif stored and any(is_issued_by(certificates[0], root) for root in roots):
            if _is_waiting(stored.pki, locate_files(store.path), name, url, dial):
                without_data.append(name)
            else:
                message = (
                    f"is still running at {url}, and would keep serving the old cluster alongside"
                    " the new one"
                )
                problems.append(
                    Problem(where=name, what=message, hint=STOP_FIRST, kind="old-cluster-running")
                )
        elif _is_for_member(certificates[0], name, url):
            message = (
                f"a server at {url} presents a certificate for this member from a different CA,"
                " so an old cluster may still be running there"
            )
            problems.append(
                Problem(where=name, what=message, hint=STOP_FIRST, kind="old-cluster-running")
            )
    if problems and stored:  # the answers prove that this cluster has run
        caller = who(store.path)
        peer_urls = {member.peer_url for member in stored.record.current_members.values()}
        probes = (
            MemberProbe(name=name, client_url=url)
            for name, url in urls
            if served[url] and url not in peer_urls
        )
        tasks = [partial(probe_client_port, caller, probe) for probe in probes]
        caller.clock.run_concurrently(tasks, within=5 * caller.timeout)
    raise_errors(problems)
    notes = []
    if without_data:
        names = ", ".join(dict.fromkeys(without_data))
        message = "no data yet: first boot is still waiting and has not started etcd"
        hint = (
            "Boot each machine with its new seed. With the old seed, it will keep waiting for the"
            " old cluster"
        )
        notes.append(create_note(names, message, hint))
    unreachable = [name for name in dict.fromkeys(unreachable) if name not in without_data]
    if unreachable:
        notes.append(
            create_note(
                ", ".join(unreachable),
                "no response on the old cluster's ports (down, or unreachable from this machine)",
                "If etcd is still running there, stop it. Otherwise it will remain part of the"
                f" old cluster. {NO_ROUTE_HINT}",
            )
        )
    if unreachable and is_restore:
        notes.append(_warn_of_old_disks(unreachable))
    return notes


def _warn_of_old_disks(names: Sequence[str]) -> Problem:
    """Return how to save what the old members have acknowledged since the snapshot."""
    message = "the old disks could not be checked, and may have writes that the new cluster lacks"
    hint = (
        "Keep the disks unless the snapshot was saved after the last write. If you must wipe or"
        f" delete them, first {suggest_rescue_of_all(names)}."
    )
    return create_warning(", ".join(names), message, hint)


def check_not_running(spec: Spec, store: Store, dial: Dialer) -> None:
    """Raise an error if the members of a spec are running, although its store is missing."""
    urls = list(_list_urls(spec, None))
    served = fetch_all_certificates((url for _, url in urls), dial)
    running = {
        name: certificates[0]
        for name, url in urls
        if (certificates := served[url]) and _is_for_member(certificates[0], name, url)
    }
    if running:
        issuer = next(iter(running.values())).issuer.rfc4514_string()
        raise ImagegenError(
            f"no store found in this directory, but etcd is running on {', '.join(running)}, with "
            f"certificates from {issuer!r}",
            where=str(store.path),
            hint=_suggest_recovery(spec),
            kind="store-missing",
        )


def _suggest_recovery(spec: Spec) -> str:
    find_store = (
        "If you changed `cluster` in the spec, change it back. Otherwise point --pki at the"
        " directory that contains the store"
    )
    imports = spec.pki.imports
    if imports and imports.ca and (imports.peer_ca or spec.pki.layout == "lab"):
        return (
            f"{find_store}. If it is lost, the spec's CAs can make a new one without an outage"
            ' ("Only your CAs are left" in `imagegen docs recovery`):\n'
            "  imagegen build SPEC\n"
            "  imagegen store catch-up SPEC --ssh\n"
            "  imagegen certs renew SPEC --ssh"
        )
    return (
        f"Do not rebuild the cluster: the members would reject the new CAs. {find_store}, or see"
        ' "The store is lost" in `imagegen docs recovery`'
    )


def _is_for_member(certificate: x509.Certificate, name: str, url: str) -> bool:
    """Tell whether a certificate has a member's name, or the host of its URL."""
    extension = pem.get_extension(certificate, x509.SubjectAlternativeName)
    return bool({str(san.value) for san in extension or ()} & {name, urlsplit(url).hostname})


def _is_waiting(pki: Pki, store: Path, name: str, url: str, dial: Dialer) -> bool:
    """Return whether the first-boot program answers at a URL, as on a member without data."""
    pair = name_member_pair(name, pki.get_role_at(Role.PEER))
    caller = Caller(
        ca=store / pem.name_certificate_file(pki.peer_ca.name),
        certificate=store / pem.name_certificate_file(pair),
        key=store / pem.name_key_file(pair),
        dial=dial,
    )
    try:
        return parse_peer_response(caller.fetch(url, "/members")).waiting
    except ImagegenError:
        return False


def _list_urls(spec: Spec, record: ClusterRecord | None) -> Iterator[tuple[str, str]]:
    """Yield the name and URL of each port that a member of the old cluster may serve."""
    members = create_unbuilt_cluster(spec).members
    client_urls = {member.peer_url: member.client_url for member in members}
    peer_urls = {member.name: member.peer_url for member in members}
    if record:
        peer_urls = {name: member.peer_url for name, member in record.current_members.items()}
    for name, peer_url in peer_urls.items():
        yield name, peer_url
        # The record has no client URL. If the spec has moved the member, assume the same port.
        default_url = f"{peer_url.rpartition(':')[0]}:{spec.etcd.client_port}"
        yield name, client_urls.get(peer_url, default_url)
