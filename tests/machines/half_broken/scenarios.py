"""Run each command that pauses or removes a member during a fault, and again after its repair."""

import shlex

from tests.harness.virtual.testbed import Testbed
from tests.helpers.kinds import list_kinds

from ..drill import require
from ..hints import list_findings
from ..install import serve_release
from ..selection import CLOUD_TRIXIE, Scenarios
from . import faults
from .cluster import BusyCluster, start_busy_cluster

SSH = "cluster.yaml --ssh --yes"
RESTART, REBOOT, UPGRADE = f"apply {SSH} --restart", f"reboot {SSH}", f"upgrade {SSH}"
RECLAIM, NEW_KEYS = f"reclaim {SSH}", f"certs renew {SSH} --new-keys"
ALL_MEMBERS = "demo-1, demo-2, demo-3"


def _list_pauses(number: int) -> list[str]:
    return [f"{command} --member demo-{number}" for command in (RESTART, REBOOT, NEW_KEYS)]


def _remove(number: int) -> str:
    return f"member remove cluster.yaml demo-{number}"


def _read_starts(cluster: BusyCluster) -> list[str]:
    return [m.sh("systemctl show --property=InvocationID etcd") for m in cluster.machines]


def _repeat_after_repair(cluster: BusyCluster, number: int) -> str:
    """Check that no fault is reported any longer, and that all commands pass for this member."""
    cluster.imagegen("status --ssh --wait 5m")
    kinds = {finding["kind"] for finding in list_findings(cluster)}
    require(not kinds & {"crashes", "stalled-disk", "rejected-client"}, f"{kinds}")
    cluster.finish(*_list_pauses(number), RECLAIM, UPGRADE, _remove(number))
    return f"{len(cluster.list_acknowledged())} acknowledged writes, none lost"


def broken_link(testbed: Testbed) -> str:
    """Cut the link between the followers, so that both need the leader."""
    with start_busy_cluster(testbed) as cluster:
        cluster.make_leader(3)
        term = cluster.read_status(3)["raftTerm"]
        with faults.cut_link(cluster, 1, 2):
            cluster.refuse(_remove(3), spared=3)
            cluster.require_finding("link", "demo-1, demo-2")
            cluster.finish(f"apply {SSH}", f"certs renew {SSH}")
            before = _read_starts(cluster)
            cluster.refuse(RESTART, spared=3)
            require(not {*before[:2]} & {*_read_starts(cluster)}, "an end has not restarted")
            cluster.finish(f"{RESTART} --member demo-1")
            cluster.refuse(RECLAIM, UPGRADE, *_list_pauses(3), spared=3)
            require(cluster.read_status(3)["raftTerm"] == term, "the leader has changed")
        return _repeat_after_repair(cluster, 3)


def _write_large_value(cluster: BusyCluster) -> str:
    """Check that `status` reports stuck writes, unless an election has discarded that value."""
    term = cluster.read_status(3)["raftTerm"]
    done = cluster.try_ask(3, f"put large {'x' * 4000}")
    require(done.returncode != 0, "the large value has passed the network")
    if "writes-stuck" in {finding["kind"] for finding in list_findings(cluster)}:
        return "the large value has blocked all writes"
    require(cluster.read_status(1)["raftTerm"] > term, "status has missed the stuck writes")
    return "the large value has caused an election"


def wrong_mtu(testbed: Testbed) -> str:
    """Give the members an MTU of 9000 on a network of 1500: at first boot, and again later."""
    with BusyCluster(testbed, 3, network={"prefix": 24, "mtu": 9000}) as cluster:
        cluster.build_and_boot()
        for machine in cluster.machines:
            machine.wait_for_success("ss --listening --tcp --numeric | grep :2380")
        cluster.require_finding("mtu", ALL_MEMBERS)
        faults.set_switch_mtu(cluster, 9000)
        with cluster.writing():
            cluster.make_leader(3)
            faults.set_switch_mtu(cluster, 1500)
            cluster.require_finding("mtu", ALL_MEMBERS)
            cluster.refuse(RECLAIM, UPGRADE, _remove(1), *_list_pauses(1), spared=1)
            effect = _write_large_value(cluster)
            faults.lower_mtu(cluster)
            return f"{effect}; {_repeat_after_repair(cluster, 1)}"


def crashes(testbed: Testbed) -> str:
    """Let one member crash. Only commands that may repair it take another member away."""
    with start_busy_cluster(testbed) as cluster:
        faults.crash_three_times(cluster, 2)
        cluster.require_finding("crashes", "demo-2")
        cluster.finish(RECLAIM, UPGRADE)
        cluster.refuse(_remove(3), *_list_pauses(3), spared=3)
        cluster.finish(RESTART)
        return _repeat_after_repair(cluster, 3)


def duplicate_address(testbed: Testbed) -> str:
    """Let another machine take the address of a member that still serves."""
    with start_busy_cluster(testbed) as cluster:
        with faults.take_address(cluster, 1):
            cluster.finish(RECLAIM, UPGRADE, f"{_remove(1)} --dry-run")
            cluster.refuse(*_list_pauses(1), spared=1, kind="duplicate-address")
            forced = f"export IMAGEGEN_FORCE=1; imagegen {RESTART} --member demo-1"
            cluster.fail(forced, "restart-timeout")
            cluster.wait_for_commit()
        return _repeat_after_repair(cluster, 1)


def _refuse_beside_stalled_disk(cluster: BusyCluster) -> None:
    cluster.wait_for_commit()
    cluster.require_finding("stalled-disk", "demo-1")
    cluster.refuse(RECLAIM, UPGRADE, _remove(2), *_list_pauses(2), spared=2)
    cluster.finish(f"{_remove(1)} --dry-run")


def stalled_disks(testbed: Testbed) -> str:
    """Freeze the data disk of a member while it leads, and again while it follows."""
    with start_busy_cluster(testbed) as cluster:
        cluster.make_leader(1)
        with faults.freeze_disk(cluster, 1):
            _refuse_beside_stalled_disk(cluster)
        cluster.wait_until_healthy()
        cluster.make_leader(3)
        with faults.freeze_disk(cluster, 1):
            _refuse_beside_stalled_disk(cluster)
            cluster.fail(f"imagegen {RESTART} --member demo-1", "restart-timeout")
            cluster.wait_for_commit()
        return _repeat_after_repair(cluster, 2)


def five_members(testbed: Testbed) -> str:
    """Cut one of ten links, at the leader. Each member can still pause."""
    with start_busy_cluster(testbed, 5) as cluster:
        cluster.make_leader(1)
        with faults.cut_link(cluster, 1, 2):
            cluster.finish(RESTART, RECLAIM)
        cluster.wait_until_healthy()
        return f"{len(cluster.list_acknowledged())} acknowledged writes, none lost"


def _repair_own_link(cluster: BusyCluster) -> None:
    """Let a member listen for its peers only on loopback. Its restart is the others' repair."""
    setting = "ETCD_LISTEN_PEER_URLS=https://127.0.0.1:2380"
    edit = f"sed -i 's|^ETCD_LISTEN_PEER_URLS=.*|{setting}|' /etc/default/etcd"
    cluster.get_machine(1).sh(f"{edit}; systemctl restart etcd")
    before = _read_starts(cluster)
    cluster.finish(f"apply {SSH}", "diff --ssh --exit-code")
    require(_read_starts(cluster)[1:] == before[1:], "a sound member has restarted")


def _refuse_reboot_without_way_back(cluster: BusyCluster) -> None:
    with faults.drop_new_connections(cluster):
        cluster.refuse(f"{REBOOT} --member demo-1", spared=1)
    cluster.finish(f"{REBOOT} --member demo-1")


def _renew_leader_for_waiting_member(cluster: BusyCluster) -> None:
    cluster.make_leader(1)
    faults.expire_peer_certificate(cluster, 1)
    cluster.get_machine(2).sh("systemctl restart --no-block etcd")
    output = cluster.sh(f"export IMAGEGEN_KINDS=1; imagegen certs renew {SSH} 2>&1")
    require("waiting-for-members" in list_kinds(output), f"demo-2 has not waited: {output}")
    cluster.wait_for_commit()


def _pass_with_mtu_probing(cluster: BusyCluster) -> None:
    """Drop large packets without a message. The members' kernels then find a smaller size."""
    for machine in cluster.machines:
        machine.sh("echo 1 >/proc/sys/net/ipv4/tcp_mtu_probing")
    with faults.drop_large_packets(cluster):
        cluster.finish("status --ssh")


def repairs(testbed: Testbed) -> str:
    """Run commands whose change of one member repairs the others, and one that would not."""
    with start_busy_cluster(testbed) as cluster:
        cluster.make_leader(3)
        _repair_own_link(cluster)
        _refuse_reboot_without_way_back(cluster)
        _renew_leader_for_waiting_member(cluster)
        cluster.imagegen("status --ssh --wait 5m")
        _pass_with_mtu_probing(cluster)
        return f"{len(cluster.list_acknowledged())} acknowledged writes, none lost"


def _require_logins(cluster: BusyCluster) -> None:
    """Log in with a password at each member, and use that token at all of them."""
    script = """
        cd out/demo/client
        ask() { curl -fsS --cacert ca.pem --cert app.pem --key app-key.pem "https://$@"; }
        key=$(printf /app/a | base64)
        for issuer in 10.240.0.1{1,2,3}; do
          token=$(jq -R '{name: "app", password: .}' app-password |
            ask $issuer:2379/v3/auth/authenticate -d @- | jq -r .token)
          for member in 10.240.0.1{1,2,3}; do
            ask $member:2379/v3/kv/range -H "Authorization: $token" -d "{\\"key\\": \\"$key\\"}"
          done
        done
    """
    cluster.sh(f"bash -ec {shlex.quote(script)}")


def token_key(testbed: Testbed) -> str:
    """Ask for new keys while a link is cut. No member may get another key for tokens."""
    app = {"name": "app", "password": True, "grants": [{"prefix": "/app/", "access": "read"}]}
    with (
        serve_release(testbed, "token-key", ipv4=True) as install,
        BusyCluster(testbed, 3, install=install, authentication=True, clients=[app]) as cluster,
    ):
        cluster.build_and_boot()
        cluster.wait_for_boots()
        with cluster.writing():
            cluster.finish("auth apply --yes")
            cluster.make_leader(3)
            with faults.cut_link(cluster, 1, 2):
                cluster.refuse(NEW_KEYS, spared=1, kind="tokens-would-differ")
                cluster.finish(f"certs renew {SSH}", f"{NEW_KEYS} --member demo-1")
                _require_logins(cluster)
            cluster.imagegen("status --ssh --wait 5m")
            cluster.finish(NEW_KEYS)
            _require_logins(cluster)
        return f"{len(cluster.list_acknowledged())} acknowledged writes, none lost"


SCENARIOS = [
    Scenarios(
        "half-broken",
        [CLOUD_TRIXIE],
        {
            "token-key": token_key,
            "repairs": repairs,
            "broken-link": broken_link,
            "wrong-mtu": wrong_mtu,
            "crashes": crashes,
            "duplicate-address": duplicate_address,
            "stalled-disks": stalled_disks,
            "five-members": five_members,
        },
        measures_elections=True,
    )
]
