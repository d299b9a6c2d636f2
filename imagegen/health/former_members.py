"""Find former members that are running, such as after their lost machines have returned."""

import socket
from collections.abc import Collection
from dataclasses import replace
from functools import partial

from imagegen.base.problems import ImagegenError
from imagegen.client.client import Caller
from imagegen.client.direct import Dialer
from imagegen.client.errors import Cause, get_cause
from imagegen.client.handshake import decode_certificates
from imagegen.health.probe import (
    MemberProbe,
    PeerProbe,
    assume_client_url,
    find_certificates,
    probe_client_port,
)
from imagegen.session.expected import ExpectedCluster
from imagegen.store.former_members import list_addresses, list_former_records
from imagegen.store.store import Store

#: Seconds to wait for a connection. Former addresses are usually unused, and delay every check.
CONNECT_TIMEOUT = 1.5


def find_former_members(
    expected: ExpectedCluster, caller: Caller, *, skipped: Collection[str] = ()
) -> tuple[MemberProbe, ...]:
    """Probe the addresses that members had earlier, except the client URLs in ``skipped``.

    Other machines may have these addresses now. So return only those that have the ID of a cluster
    in the store, or one of its certificates.
    """
    store = Store(expected.store_path.parent, expected.cluster.name)
    records = list(list_former_records(store))
    current_urls = {member.peer_url for member in expected.cluster.members}
    current_urls |= {member.peer_url for member in expected.record.current_members.values()}
    caller = replace(caller, dial=partial(_dial_briefly, caller.dial))
    tasks = [
        partial(_probe, caller, MemberProbe(name=name, client_url=client_url), peer_url)
        for peer_url, name in list_addresses(records).items()
        if peer_url not in current_urls
        and (client_url := assume_client_url(expected, peer_url)) not in skipped
    ]
    results = caller.clock.run_concurrently(tasks, within=5 * caller.timeout)
    cluster_ids = {record.cluster_id for record in records}
    return tuple(
        probe
        for probe in results
        if probe and (probe.cluster_id in cluster_ids or _has_issued_certificate(store, probe))
    )


def _dial_briefly(dial: Dialer, address: tuple[str, int], timeout: float) -> socket.socket:
    connection = dial(address, min(timeout, CONNECT_TIMEOUT))
    connection.settimeout(timeout)
    return connection


def _probe(caller: Caller, probe: MemberProbe, peer_url: str) -> MemberProbe:
    probe = probe_client_port(caller, probe)
    if get_cause(probe.error) is not Cause.SILENT:
        return probe
    # After a start without a quorum, etcd answers only at its peer port.
    try:
        certificates = decode_certificates(caller.fetch(peer_url, "/members").certificate)
    except ImagegenError as error:
        certificates = find_certificates(error, peer_url, caller)
    return replace(probe, peer=PeerProbe(certificates=certificates))


def _has_issued_certificate(store: Store, probe: MemberProbe) -> bool:
    presented = {*probe.certificates[:1], *probe.peer.certificates[:1]}
    return bool(presented) and any(
        certificate in presented for _, _, certificate in store.list_issued_certificates()
    )
