"""Let the network between the members lose large packets, as with a wrong MTU."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster

#: The operator's machine has the bridge, so its own packets are not forwarded.
#:
#: Once a leader notices that its stream of entries is stalled, it sends them with its heartbeats,
#: and its followers lose it. These tests are about the time before that, when every member seems
#: healthy. A follower's reset would end that time by chance, and so would a full send buffer.
_RULES = """table bridge narrow {
    chain forward {
        type filter hook forward priority 0
        meta length > 1450 drop
        tcp flags rst drop
    }
}"""


def enlarge_send_buffers(cluster: NamespaceCluster) -> None:
    """Let later connections stall for minutes. By default, a buffer is full after 40 seconds."""
    for member in cluster.members:
        done = member.run("sysctl", "net.ipv4.tcp_wmem=4096 4194304 4194304")
        assert done.returncode == 0, done.stderr


@contextmanager
def lose_large_packets(cluster: NamespaceCluster) -> Iterator[None]:
    nft = require_program("nft")
    done = cluster.operator.run(nft, _RULES)
    assert done.returncode == 0, done.stderr
    yield
    assert cluster.operator.run(nft, "delete table bridge narrow").returncode == 0


def try_large_write(cluster: NamespaceCluster) -> bool:
    """Send the leader a write that does not fit into one packet. Tell whether it succeeds."""
    leader = cluster.find_leader().client_url
    return cluster.try_etcdctl("put", "large", "x" * 4000, ENDPOINTS=leader).returncode == 0
