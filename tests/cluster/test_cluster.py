"""imagegen.cluster.cluster: compare IDs and settings with published examples."""

from urllib.parse import urlsplit

import pytest
from hypothesis import given
from hypothesis import strategies as st

from imagegen.base.problems import ProblemsError
from imagegen.cluster.cluster import format_url_host
from imagegen.cluster.identity import compute_instance_id
from imagegen.etcd.ids import compute_cluster_id, compute_member_id, format_id
from tests.conftest import make_cluster


def test_ids_of_the_lab():
    """Compare with the member IDs and the cluster ID in the lab's instructions."""
    urls = [f"https://141.22.30.{host}:2380" for host in range(32, 37)]
    ids = [compute_member_id([url], "etcd-cluster-0") for url in urls]
    assert [format_id(number) for number in ids] == [
        "f15071bb2bcc0510",
        "ca225d371e604f6c",
        "3d9ce7c381e7f003",
        "3d0fa8ceae1b7a61",
        "f65430d6c44d7a2a",
    ]
    assert format_id(compute_cluster_id(ids)) == "cb4d04d908f08a13"


def test_ids_of_kubernetes_the_hard_way():
    """Compare with the member IDs in its last edition with TLS."""
    urls = [f"https://10.240.0.{host}:2380" for host in (10, 11, 12)]
    assert [format_id(compute_member_id([url], "etcd-cluster-0")) for url in urls] == [
        "f98dc20bce6225a0",
        "ffed16798470cab5",
        "3a57933972cb5131",
    ]


def test_ids_of_etcd_without_settings():
    """A distribution's package starts such a cluster after its installation."""
    member_id = compute_member_id(["http://localhost:2380"], "etcd-cluster")
    assert (format_id(member_id), format_id(compute_cluster_id([member_id]))) == (
        "8e9e05c52164694d",
        "cdf818194e3a8c32",
    )


@given(st.lists(st.integers(0, 2**64 - 1), min_size=1, max_size=9), st.randoms())
def test_cluster_id_ignores_the_order_of_members(ids, random):
    shuffled = random.sample(ids, len(ids))
    assert compute_cluster_id(ids) == compute_cluster_id(shuffled)


def test_all_members_have_the_same_initial_cluster(lab_cluster):
    """It lists every member exactly once."""
    texts = {lab_cluster.settings(m)["ETCD_INITIAL_CLUSTER"] for m in lab_cluster.members}
    [text] = texts
    pairs = dict(entry.split("=", 1) for entry in text.split(","))
    assert pairs == {m.name: m.peer_url for m in lab_cluster.members}
    assert len(text.split(",")) == 5


def test_the_seventeen_settings_of_the_lab(lab_cluster):
    member = lab_cluster.members[3]
    settings = dict(lab_cluster.settings(member))
    del settings["ETCD_PRE_VOTE"], settings["ETCD_LOGGER"]
    initial = ",".join(f"icc-etcd-{n}=https://10.240.0.{10 + n}:2380" for n in range(1, 6))
    assert settings == {
        "ETCD_NAME": "icc-etcd-4",
        "ETCD_DATA_DIR": "/var/lib/etcd",
        "ETCD_LISTEN_PEER_URLS": "https://10.240.0.14:2380",
        "ETCD_LISTEN_CLIENT_URLS": "https://10.240.0.14:2379,https://127.0.0.1:2379",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://10.240.0.14:2380",
        "ETCD_ADVERTISE_CLIENT_URLS": "https://10.240.0.14:2379",
        "ETCD_INITIAL_CLUSTER": initial,
        "ETCD_INITIAL_CLUSTER_STATE": "new",
        "ETCD_INITIAL_CLUSTER_TOKEN": "etcd-cluster-0",
        "ETCD_CERT_FILE": "/etc/etcd/kubernetes.pem",
        "ETCD_KEY_FILE": "/etc/etcd/kubernetes-key.pem",
        "ETCD_TRUSTED_CA_FILE": "/etc/etcd/ca.pem",
        "ETCD_CLIENT_CERT_AUTH": "true",
        "ETCD_PEER_CERT_FILE": "/etc/etcd/kubernetes.pem",
        "ETCD_PEER_KEY_FILE": "/etc/etcd/kubernetes-key.pem",
        "ETCD_PEER_TRUSTED_CA_FILE": "/etc/etcd/ca.pem",
        "ETCD_PEER_CLIENT_CERT_AUTH": "true",
    }


SPEC = """\
cluster: example
members:
  - {name: a, address: 10.0.0.1, peer_address: 10.1.0.1, client_address: 10.2.0.1,
     dns_names: [a.example], extra_addresses: [203.0.113.9]}
  - {name: b, address: 10.0.0.2}
  - {name: c, address: "2001:db8::3"}
"""


def test_certificates_contain_the_hosts_of_all_urls():
    cluster = make_cluster(SPEC)
    for member in cluster.members:
        server = {str(address) for address in member.server_addresses}
        for url in (member.client_url, *member.listen_client_urls):
            assert urlsplit(url).hostname in server
        assert urlsplit(member.peer_url).hostname in set(map(str, member.peer_addresses))
        assert {"127.0.0.1", "::1"} <= server
        assert {"localhost", member.name} <= set(member.server_names)


def test_peers_and_clients_can_use_different_addresses():
    a, _, c = make_cluster(SPEC).members
    assert (a.peer_url, a.client_url) == ("https://10.1.0.1:2380", "https://10.2.0.1:2379")
    assert [str(address) for address in a.own_addresses] == ["10.1.0.1", "10.2.0.1"]
    assert "203.0.113.9" in map(str, a.peer_addresses)
    assert c.peer_url == "https://[2001:db8::3]:2380"
    assert c.listen_client_urls[1] == "https://[::1]:2379"


def test_the_instance_id_depends_only_on_the_identity():
    """Each store, cluster, member and generation has a different one."""
    instance_id = compute_instance_id("s", "c", "m", 1)
    assert instance_id == compute_instance_id("s", "c", "m", 1)
    variants = [
        compute_instance_id("t", "c", "m", 1),
        compute_instance_id("s", "d", "m", 1),
        compute_instance_id("s", "c", "n", 1),
        compute_instance_id("s", "c", "m", 2),
    ]
    assert len({instance_id, *variants}) == 5
    # cloud-init uses it as the name of a directory.
    assert all(part.isalnum() for part in instance_id.split("-"))


@pytest.mark.parametrize(
    ("distribution", "pre_vote"),
    [("debian-12", "true"), ("debian-13", None), ("debian-14", None), (None, "true")],
)
def test_pre_vote_is_set_if_it_is_not_the_default(distribution, pre_vote):
    """It is the default from etcd 3.5 on."""
    line = f"distribution: {distribution}\n" if distribution else ""
    cluster = make_cluster(SPEC + line)
    assert cluster.settings(cluster.members[0]).get("ETCD_PRE_VOTE") == pre_vote


def test_the_operators_settings_override_defaults():
    """Settings of the spec are converted; those under `settings` are copied."""
    cluster = make_cluster(
        SPEC + "etcd: {quota: 8GiB, auto_compaction: 1h, heartbeat_interval_ms: 200,"
        " election_timeout_ms: 2000, metrics_url: 'http://127.0.0.1:2381',"
        " settings: {ETCD_PRE_VOTE: 'false', ETCD_LOG_LEVEL: warn}}\n"
    )
    settings = cluster.settings(cluster.members[0], "example")
    assert settings["ETCD_QUOTA_BACKEND_BYTES"] == str(8 * 1024**3)
    assert settings["ETCD_AUTO_COMPACTION_MODE"] == "periodic"
    assert settings["ETCD_AUTO_COMPACTION_RETENTION"] == "1h"
    assert settings["ETCD_HEARTBEAT_INTERVAL"] == "200"
    assert settings["ETCD_ELECTION_TIMEOUT"] == "2000"
    assert settings["ETCD_LISTEN_METRICS_URLS"] == "http://127.0.0.1:2381"
    assert settings["ETCD_PRE_VOTE"] == "false"
    assert settings["ETCD_LOG_LEVEL"] == "warn"
    assert settings["ETCD_PEER_CERT_ALLOWED_CN"] == "example"


def test_the_operator_cannot_override_a_required_setting():
    """With a different CRL, members would accept revoked clients."""
    cluster = make_cluster(SPEC + "etcd: {settings: {ETCD_CLIENT_CRL_FILE: /etc/own.crl}}\n")
    assert cluster.settings(cluster.members[0])["ETCD_CLIENT_CRL_FILE"] == "/etc/own.crl"
    with pytest.raises(ProblemsError, match=r"/etc/own.crl, but .*/client-crl.der"):
        cluster.settings(cluster.members[0], crl=True)


def test_the_data_directory_is_below_the_mount_point():
    """etcd would warn about the directory lost+found."""
    cluster = make_cluster(SPEC + "data_disk: {device: /dev/vdb}\n")
    assert cluster.data_directory == "/var/lib/etcd/data"


def test_urls_have_ipv6_addresses_in_brackets():
    member = make_cluster(SPEC).members[2]
    assert format_url_host(member.peer_address) == "[2001:db8::3]"


@pytest.mark.parametrize(
    ("http_urls", "local_url", "remote_url"),
    [
        ("", "https://10.0.0.1:2379", "https://10.0.0.1:2379"),
        ("https://10.0.0.1:2382", "https://10.0.0.1:2382", "https://10.0.0.1:2382"),
        ("https://127.0.0.1:1,https://10.0.0.9:2", "https://10.0.0.9:2", "https://10.0.0.9:2"),
        ("https://0.0.0.0:2382", "https://10.0.0.1:2382", "https://10.0.0.1:2382"),
        ("http://127.0.0.1:2382", "http://127.0.0.1:2382", None),
    ],
)
def test_http_urls(http_urls: str, local_url: str, remote_url: str | None) -> None:
    """A setting can move HTTP to another port, or limit it to loopback."""
    text = "cluster: c\ndistribution: debian-13\n"
    if http_urls:
        text += f"etcd: {{settings: {{ETCD_LISTEN_CLIENT_HTTP_URLS: '{http_urls}'}}}}\n"
    cluster = make_cluster(f"{text}members: [{{name: a, address: 10.0.0.1}}]\n")
    [member] = cluster.members
    assert cluster.own_http_url(member) == local_url
    assert cluster.http_url(member) == remote_url


@pytest.mark.parametrize(
    ("address", "listen", "metrics", "url"),
    [
        ("10.0.0.1", "", "", "http://127.0.0.1:2381"),
        ("fd00::1", "", "tls: true", "https://[::1]:2381"),
        ("10.0.0.1", "", "at: member", "https://10.0.0.1:2381"),
        ("10.0.0.1", "listen: any", "at: member, tls: false", "http://0.0.0.0:2381"),
        ("fd00::1", "listen: any", "at: member", "https://[::]:2381"),
    ],
)
def test_the_url_for_metrics(address, listen, metrics, url):
    cluster = make_cluster(
        f"cluster: c\nmembers: [{{name: a, address: '{address}'}}]\n"
        f"etcd: {{metrics: {{port: 2381, {metrics}}}, {listen}}}"
    )
    assert cluster.settings(cluster.members[0])["ETCD_LISTEN_METRICS_URLS"] == url


@pytest.mark.parametrize(
    ("etcd", "peer", "client"),
    [("", "10.1.0.1", "10.2.0.1"), ("listen: any", "10.0.0.1", "10.0.0.1")],
)
def test_programs_on_a_member_use_an_address_that_it_has(etcd, peer, client):
    entry = "name: a, address: 10.0.0.1, peer_address: 10.1.0.1, client_address: 10.2.0.1"
    cluster = make_cluster(f"cluster: c\nmembers: [{{{entry}}}]\netcd: {{{etcd}}}")
    [member] = cluster.members
    assert member.own_peer_url == f"https://{peer}:2380"
    assert cluster.own_http_url(member) == f"https://{client}:2379"
