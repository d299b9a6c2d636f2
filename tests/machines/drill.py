"""Cause incidents in a running cluster, and check their visible effects.

Each drill needs a healthy cluster, leaves it healthy, and returns a short summary.
"""

import json
import time
from collections.abc import Sequence
from pathlib import Path

import yaml

from imagegen.documents.env_file import parse_env
from tests.harness.virtual.cluster import (
    CLOUD_INIT_DONE,
    FIRST_BOOT,
    LATER_BOOT,
    Figures,
    Member,
    VirtualCluster,
)
from tests.harness.virtual.host import BootError
from tests.harness.virtual.testbed import Testbed, example
from tests.helpers.quotations import quote


def require(holds: object, what: str) -> None:
    """Raise an error unless a condition holds; unlike `assert`, this cannot be disabled."""
    if not holds:
        raise BootError(what)


def form(cluster: VirtualCluster, *, seed: int, stagger: float) -> list[Figures]:
    """Power on the members in any order, and wait until all are healthy in the expected cluster."""
    cluster.power_on(seed=seed, stagger=stagger)
    cluster.wait_for_state("healthy")
    figures = []
    for member in cluster.members:
        done = member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
        healthy = member.machine.console.find(member.state_line("healthy"))
        assert healthy  # the caller has waited for this line
        start = member.machine.powered_on
        figures.append(
            Figures(
                member=member.name,
                cloud_init_done=round(done.time - start, 1),
                healthy=round(healthy.time - start, 1),
                steps=member.result()["seconds"],
            )
        )
        check_first_boot(member)
    check_membership(cluster)
    check_reads(cluster, "formed")
    return figures


# --- checks ---------------------------------------------------------------------------


def check_first_boot(member: Member) -> None:
    """Check that cloud-init has no errors, and that the member's result is healthy."""
    check_cloud_init(member)
    state = member.result()
    require(state.get("state") == "healthy", f"{member.name}: {state}")
    require(state.get("member_id") == member.member_id, f"{member.name}: {state}")


def check_cloud_init(member: Member) -> None:
    """Check that cloud-init has finished without errors or deprecated settings."""
    read = member.machine.read
    result = json.loads(read("/run/cloud-init/result.json") or "{}")
    require(result.get("v1", {}).get("errors") == [], f"{member.name}: cloud-init: {result}")
    status = json.loads(read("/run/cloud-init/status.json") or "{}").get("v1", {})
    for stage, facts in status.items():
        # Since 23.4; this includes deprecations.
        complaints = facts.get("recoverable_errors") if isinstance(facts, dict) else None
        require(not complaints, f"{member.name}: cloud-init {stage}: {complaints}")
    output = member.sh("cloud-init status || true")
    require("status: done" in output, f"{member.name}: cloud-init {output}")
    # Before 23.4, only the log contains errors.
    deprecated = member.sh("grep -i deprecat /var/log/cloud-init.log || true")
    require(not deprecated, f"{member.name}: {deprecated}")


def check_membership(cluster: VirtualCluster) -> None:
    """Check with etcdctl and the built client files that exactly the expected members exist."""
    result = cluster.etcdctl("member", "list", "-w", "json")
    require(result.returncode == 0, f"member list: {result.stderr}")
    listing = json.loads(result.stdout)
    ids = {f"{member['ID']:x}": member for member in listing["members"]}
    require(
        f"{listing['header']['cluster_id']:x}" == cluster.cluster_id,
        f"cluster ID {listing['header']['cluster_id']:x}, predicted {cluster.cluster_id}",
    )
    require(
        set(ids) == {member.member_id for member in cluster.members},
        f"members {sorted(ids)}",
    )
    for member in cluster.members:
        require(ids[member.member_id].get("clientURLs") == [member.client_url], f"{ids}")
    cluster.found.add(cluster.members[0].software())


def check_reads(cluster: VirtualCluster, value: str) -> None:
    """Check that each single member returns a written value, at its advertised address."""
    put(cluster, value)
    for member in cluster.members:
        result = cluster.etcdctl("get", KEY, "--print-value-only", members=[member])
        require(
            result.stdout.strip() == value,
            f"get from {member.name}: {result.stdout}{result.stderr}",
        )


def check_refused(member: Member) -> None:
    """Check that the member is refused permanently, and that result and console have the hint."""
    result = member.result()
    require(result.get("state") == "refused", f"{member.name}: {result}")
    replace = f"imagegen member replace SPEC {member.name}"
    require(replace in result["hint"], f"{member.name}: {result}")
    line = member.machine.console.find(member.state_line("refused"))
    require(line and replace in line.text, f"{member.name}: the console does not contain {replace}")
    check_given_up(member)


def check_given_up(member: Member) -> None:
    """Check that etcd is not running, cannot start, and has left no data."""
    # systemd tries again after five seconds, and then finds that the gate is closed.
    ended = ("inactive", "failed")
    member.machine.wait(
        lambda: member.sh("systemctl is-active etcd.service || true").strip() in ended,
        "gives up etcd.service",
        60,
    )
    check_not_started(member)


def check_not_started(member: Member) -> None:
    """Check that etcd is not running and has left no data; it may be waiting to start."""
    require(not member.sh("pidof etcd || true"), f"{member.name}: etcd runs")
    # The directory does not exist before etcd is installed.
    logs = member.sh("find /var/lib/etcd -name '*.wal' 2>/dev/null || true")
    require(not logs, f"{member.name}: etcd has started: {logs}")


# --- client requests ------------------------------------------------------------------

KEY = "/proof"


def put(cluster: VirtualCluster, value: str, members: Sequence[Member] | None = None) -> None:
    """Write a value that must be acknowledged."""
    result = cluster.etcdctl("put", KEY, value, members=members)
    require(result.returncode == 0, f"put: {result.stderr}")


def _accepts_write(cluster: VirtualCluster, value: str, members: Sequence[Member]) -> bool:
    """Tell whether a write is acknowledged; the cluster may be electing a leader."""
    return cluster.etcdctl("put", KEY, value, members=members).returncode == 0


def wait_for_copy(cluster: VirtualCluster, member: Member, value: str) -> None:
    """Wait until a member's own copy of the data has a value, without asking other members."""
    local = ("get", KEY, "--consistency=s", "--print-value-only")
    cluster.wait(
        lambda: cluster.etcdctl(*local, members=[member]).stdout.strip() == value,
        f"{member.name} has {value!r}",
        LATER_BOOT,
    )


# --- drills ---------------------------------------------------------------------------


def refusals(cluster: VirtualCluster, testbed: Testbed) -> str:
    """Check that clients and peers need the right certificate."""
    # Only the CA of these certificates is wrong; names and addresses are the same.
    stranger = testbed.build("stranger", example(len(cluster.members)))
    tries = 0
    for member in cluster.members:
        for client, welcome in (
            (cluster.client, True),
            (stranger / "client", False),
            (None, False),
        ):
            _connect_as_client(cluster, member, client, welcome=welcome)
            tries += 1

    caller, *rejected = cluster.members
    settings = parse_env(caller.sh("cat /etc/default/etcd"))
    tls = {
        "peer_cert": settings["ETCD_PEER_CERT_FILE"],
        "peer_key": settings["ETCD_PEER_KEY_FILE"],
        "peer_ca": settings["ETCD_PEER_TRUSTED_CA_FILE"],
    }
    credentials = {
        "member": (tls["peer_cert"], tls["peer_key"]),
        "stranger": _copy_pair(caller, "stranger", *_read_peer_files(stranger, caller, tls)),
        "client": _copy_pair(
            caller,
            "client",
            *((cluster.client / name).read_text() for name in ("client.pem", "client-key.pem")),
        ),
        "nobody": ("", ""),
    }
    for wrong in rejected:
        for name, credential in credentials.items():
            _connect_as_peer(caller, wrong, tls["peer_ca"], *credential, welcome=name == "member")
            tries += 1
    caller.sh("rm -r /run/lent")
    return f"{tries} callers, each refused or served as it should"


def _connect_as_client(
    cluster: VirtualCluster, member: Member, client: Path | None, *, welcome: bool
) -> None:
    files = {"--cacert": cluster.client / "ca.pem"}
    if client:
        files |= {"--cert": client / "client.pem", "--key": client / "client-key.pem"}
    # Up to TLS 1.2, a rejection is part of the handshake, and so always visible.
    result = cluster.network.client(
        *("curl", "--silent", "--show-error", "--tls-max", "1.2", "--max-time", "20"),
        *(word for option, path in files.items() for word in (option, str(path))),
        f"{member.client_url}/health",
    )
    if welcome:
        require(
            '"health":"true"' in result.stdout, f"{member.name} refuses a client: {result.stderr}"
        )
    else:
        refused = result.returncode and "alert" in result.stderr and not result.stdout
        require(refused, f"{member.name} serves {client}: {result.stdout}{result.stderr}")


# From a member's address, because etcd compares it with the certificate.
_DIAL = """
import http.client, ssl, sys
address, ca, certificate, key = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.maximum_version = ssl.TLSVersion.TLSv1_2
context.load_verify_locations(ca)
if certificate:
    context.load_cert_chain(certificate, key)
connection = http.client.HTTPSConnection(address, 2380, context=context, timeout=60)
connection.request("GET", "/members")
print(connection.getresponse().status)
"""


def _connect_as_peer(
    caller: Member, other: Member, ca: str, certificate: str, key: str, *, welcome: bool
) -> None:
    address = other.client_url.removeprefix("https://").rpartition(":")[0]
    result = caller.machine.run("python3", "-c", _DIAL, address, ca, certificate, key)
    if welcome:
        require(result.stdout.strip() == "200", f"{other.name} refuses a peer: {result.stderr}")
    else:
        refused = result.returncode and "ALERT" in result.stderr and not result.stdout
        require(refused, f"{other.name} serves {certificate}: {result.stdout}{result.stderr}")


def _copy_pair(member: Member, name: str, certificate: str, key: str) -> tuple[str, str]:
    """Copy a certificate and its key to the guest, and return their paths."""
    member.sh("mkdir -p -m 700 /run/lent")
    paths = f"/run/lent/{name}.pem", f"/run/lent/{name}-key.pem"
    for path, content in zip(paths, (certificate, key), strict=True):
        member.machine.write(path, content)
    return paths


def _read_peer_files(output: Path, member: Member, tls: dict[str, str]) -> tuple[str, str]:
    """Return the peer certificate and key in a member's user-data."""
    user_data = yaml.safe_load((output / "members" / member.name / "user-data").read_text())
    files = {file["path"]: file["content"] for file in user_data["write_files"]}
    return files[tls["peer_cert"]], files[tls["peer_key"]]


def minority(cluster: VirtualCluster, _testbed: Testbed) -> str:
    """Cut the power of the leader and of as many members as the cluster tolerates, under writes."""
    leader = cluster.leader()
    followers = [member for member in cluster.members if member is not leader]
    count = (len(cluster.members) - 1) // 2
    lost, running = [leader, *followers[: count - 1]], followers[count - 1 :]
    for member in lost:
        member.machine.power_off()
    cut = time.monotonic()

    cluster.wait(lambda: _accepts_write(cluster, "meanwhile", running), "writes go on", 120)
    writable = time.monotonic() - cut
    for member in lost:
        member.machine.power_on()
    back = time.monotonic()
    cluster.wait_until_serving(lost)
    for member in lost:
        wait_for_copy(cluster, member, "meanwhile")
    check_membership(cluster)
    return (
        f"{count} of {len(cluster.members)} cut: next write after {writable:.1f} s, "
        f"whole again {time.monotonic() - back:.0f} s after power-on"
    )


def majority(cluster: VirtualCluster, _testbed: Testbed) -> str:
    """Cut the power of a majority; writes fail until these members are back."""
    check_reads(cluster, "before")
    count = len(cluster.members) // 2 + 1
    lost, running = cluster.members[:count], cluster.members[count:]
    for member in lost:
        member.machine.power_off()
    for attempt in range(3):
        result = cluster.etcdctl("put", "/rejected", str(attempt), members=running)
        require(result.returncode, f"{len(running)} of {len(cluster.members)} accepted a write")
    for member in running:
        wait_for_copy(cluster, member, "before")
    for member in lost:
        member.machine.power_on()
    back = time.monotonic()
    cluster.wait_until_serving()
    for member in cluster.members:
        wait_for_copy(cluster, member, "before")
    check_membership(cluster)
    check_reads(cluster, "after")
    return (
        f"{count} of {len(cluster.members)} cut: 3 writes refused, "
        f"whole again {time.monotonic() - back:.0f} s after power-on"
    )


def reboot(cluster: VirtualCluster, _testbed: Testbed) -> str:
    """Reboot a member: it rejoins, and first boot does not run again."""
    member = cluster.members[-1]
    files = "find /etc/default/etcd /etc/imagegen /etc/etcd -type f -printf '%p %i %t\\n' || true"
    before = member.result(), member.sh(files), identity(member)
    begun = time.monotonic()
    member.machine.reboot()
    cluster.wait_until_serving([member])
    took = time.monotonic() - begun
    check_membership(cluster)
    check_reads(cluster, "rebooted")
    require(
        before == (member.result(), member.sh(files), identity(member)),
        "first boot has changed something again",
    )
    line = member.machine.console.find("imagegen: ")
    require(not line, f"first boot ran again: {line}")
    return f"serves {took:.0f} s after the reboot began"


def identity(member: Member) -> str:
    """Return the identity of a machine: addresses, routes, name, machine ID, SSH host keys."""
    return member.sh(
        # A container's NIC names its peer, which is new at each boot.
        "ip -brief address show scope global | sed -E 's/(@if[0-9]+)? +/ /'; ip route; "
        "cat /etc/hostname /etc/machine-id /etc/hosts /etc/ssh/ssh_host_*_key.pub"
    )


def detached(cluster: VirtualCluster, _testbed: Testbed) -> str:
    """Reboot a member without its seed: machine and member keep their identity."""
    member = cluster.members[0]
    seed, before = member.machine.seed, (member.result(), identity(member))
    member.machine.shut_down()
    member.machine.seed = None
    member.machine.power_on()
    # Later boots have the seed again.
    member.machine.seed = seed
    back = time.monotonic()
    cluster.wait_until_serving([member])
    took = time.monotonic() - back
    require(
        before == (member.result(), identity(member)), "the identity of the machine has changed"
    )
    check_membership(cluster)
    check_reads(cluster, "detached")
    return f"serves {took:.0f} s after power-on"


def wiped(cluster: VirtualCluster, _testbed: Testbed) -> str:
    """Replace a member's disk and use its seed again: the member is refused."""
    member, *healthy = cluster.members
    put(cluster, "not to be forgotten")
    member.machine.power_off()
    with member.machine.other_disk():
        member.machine.power_on()
        cluster.wait_for_state("refused", [member])
        took = time.monotonic() - member.machine.powered_on
        check_refused(member)
        for peer in healthy:
            wait_for_copy(cluster, peer, "not to be forgotten")
        put(cluster, "life goes on", healthy)
    _bring_back(cluster, member, "life goes on")
    return f"refused {took:.0f} s after power-on"


def wiped_alone(cluster: VirtualCluster, _testbed: Testbed) -> str:
    """Do the same while all others are down, and start the one first that lacks the last write."""
    member, lagging, *advanced = cluster.members
    lagging.machine.power_off()
    # If it was the leader, the others first elect a new one.
    cluster.wait(
        lambda: _accepts_write(cluster, "acknowledged", [member, *advanced]),
        "a write is accepted",
        120,
    )
    for peer in (member, *advanced):
        peer.machine.power_off()
    with member.machine.other_disk():
        member.machine.power_on()
        names = ", ".join(peer.name for peer in (lagging, *advanced))
        nobody = quote(rf"{member.state_line('waiting')} .*waiting for {names}; ")
        member.machine.wait_for_line(nobody, FIRST_BOOT)
        require(member.result().get("state") == "waiting", f"{member.name}: {member.result()}")
        require(not member.sh("pidof etcd || true"), f"{member.name}: etcd runs")
        lagging.machine.power_on()
        cluster.wait_for_state("refused", [member])
        check_refused(member)
        for peer in advanced:
            peer.machine.power_on()
        cluster.wait_until_serving([lagging, *advanced])
        for peer in (lagging, *advanced):
            wait_for_copy(cluster, peer, "acknowledged")
    _bring_back(cluster, member, "acknowledged")
    return "refused because of the first member's answer; no acknowledged write was lost"


def exchanged(cluster: VirtualCluster, _testbed: Testbed) -> str:
    """Attach another member's disk, as after a wrong restore: it skips this member's seed."""
    first, second, *_ = cluster.members
    for member in (first, second):
        member.machine.power_off()
    with first.machine.other_disk(second.machine):
        first.machine.power_on()
        wrong = rf"skipped seed .* {second.name} "
        line = first.machine.wait_for_line(wrong, FIRST_BOOT)
        took = line.time - first.machine.powered_on
        require(
            not cluster.serves(first),
            f"{first.name}: etcd serves with another member's data",
        )
    for member in (first, second):
        member.machine.power_on()
    cluster.wait_until_serving([first, second])
    check_membership(cluster)
    check_reads(cluster, "each with its own")
    return f"refused {took:.0f} s after power-on"


def _bring_back(cluster: VirtualCluster, member: Member, value: str) -> None:
    """Attach the right disk again: the member is healthy."""
    member.machine.power_on()
    cluster.wait_until_serving([member])
    wait_for_copy(cluster, member, value)
    check_membership(cluster)
