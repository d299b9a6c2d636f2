"""Form clusters of real etcd only from the output of `imagegen build`."""

import json
import re
import subprocess
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from imagegen.etcd.versions import Version
from tests.conftest import EXAMPLES, require_program
from tests.harness.namespaces.cluster import NamespaceCluster, formed
from tests.harness.namespaces.machine import PATH, Member, Pair
from tests.harness.waiting import eventually
from tests.helpers.quotations import not_prose
from tests.pki.chains import ca_true, limits, make
from tests.pki.keys import rsa_key

from .brought import CLIENT, SERVER, BroughtCa

pytestmark = pytest.mark.etcd

# --- clusters -------------------------------------------------------------------------


def example(name: str) -> str:
    return (EXAMPLES / f"{name}.yaml").read_text()


@dataclass(frozen=True, kw_only=True)
class Case:
    """A cluster to test, with its spec and the operator's own certificates."""

    spec: str | Callable[[str], str]
    bring: Callable[[Path], None] = lambda folder: None

    @contextmanager
    def form(self, etcd: str, folder: Path) -> Iterator[NamespaceCluster]:
        """Form the cluster with this etcd version."""
        self.bring(folder)
        spec = self.spec if isinstance(self.spec, str) else self.spec(etcd)
        with formed(spec, etcd, folder) as cluster:
            yield cluster


SMALLEST = example("smallest")
SHARED = f"""{SMALLEST}
pki:
  layout: shared
  allow_shared_key: true
  imports:
    ca_certificate: ca.pem
    shared: {{certificate: kubernetes.pem, key: kubernetes-key.pem}}
    client: {{certificate: admin.pem, key: admin-key.pem}}
"""
OWN_CA = f"""{SMALLEST}
pki:
  layout: lab
  imports:
    ca: {{certificate: ca.pem, key: ca-key.pem}}
"""
OWN_CAS = f"""{SMALLEST}
pki:
  imports:
    ca: {{certificate: ca.pem, key: ca-key.pem}}
    peer_ca: {{certificate: peer-ca.pem, key: peer-ca-key.pem}}
"""


def bring_pair(folder: Path) -> None:
    """Create one certificate for all members, with all their addresses, as in the lab."""
    ca = BroughtCa(folder)
    numbers = range(1, 4)
    names = [*(f"small-{n}" for n in numbers), "localhost"]
    addresses = [*(f"192.0.2.1{n}" for n in numbers), "127.0.0.1", "::1"]
    ca.issue("kubernetes", usages=(SERVER, CLIENT), names=names, addresses=addresses)
    # As in cfssl's profile, for clients and servers. Only its name, not its usage, keeps the client
    # from the peer port.
    ca.issue("admin", usages=(SERVER, CLIENT))


def bring_ca(folder: Path) -> None:
    BroughtCa(folder)


def bring_cas(folder: Path) -> None:
    """Create a company's intermediate CA without its root, restricted to certain names."""
    names = ["192.0.2.0/24", "localhost", *(f"small-{n}" for n in (1, 2, 3))]
    root = make("company", None, (ca_true(),), key=rsa_key())
    for name in ("ca", "peer-ca"):
        issuing = make(name, root, (ca_true(0),), (limits(names),))
        (folder / f"{name}.pem").write_text(issuing.pem)
        (folder / f"{name}-key.pem").write_text(issuing.key_pem)


def bring_openssl_ca(folder: Path) -> None:
    """Create certificates as in a typical tutorial, with the machine's own openssl.cnf."""
    subject = ("-subj", "/C=DE/O=Example/CN=Example Root")
    command = (
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-days",
        "3650",
        *subject,
    )
    subprocess.run(
        (*command, "-keyout", folder / "ca-key.pem", "-out", folder / "ca.pem"),
        check=True, capture_output=True,
    )  # fmt: skip


def bring_step_ca(folder: Path) -> None:
    """Create the files of `step ca init`: a root, and an intermediate CA with path length 0."""
    root = make("Example Root CA", None, (ca_true(1),))
    issuing = make("Example Intermediate CA", root, (ca_true(0),))
    (folder / "ca.pem").write_text(issuing.pem + root.pem)
    (folder / "ca-key.pem").write_text(issuing.key_pem)


def kubespray(etcd: str) -> str:
    """Return the settings in the operator's etcd.env that are the same on all members."""
    settings = """
    ETCD_METRICS: basic
    ETCD_ELECTION_TIMEOUT: 5000
    ETCD_HEARTBEAT_INTERVAL: 250
    ETCD_AUTO_COMPACTION_RETENTION: 8
    ETCD_SNAPSHOT_COUNT: 10000
"""
    if Version.parse(etcd).minor < 6:
        settings += "    ETCD_PROXY: 'off'\n"
    return f"""{SMALLEST}
token: k8s_etcd
pki:
  layout: lab
  directory: /etc/ssl/etcd/ssl
  files: {{server: member.pem, server_key: member-key.pem}}
etcd:
  settings:{settings}"""


#: The members' names, and their own data directory.
ETCDADM = f"""{SMALLEST}
pki:
  directory: /etc/etcd/pki
  files:
    {{ca: ca.crt, server: server.crt, server_key: server.key,
     peer_ca: peer-ca.crt, peer: peer.crt, peer_key: peer.key}}
etcd:
  data_directory: /var/lib/etcd/data
  settings: {{ETCD_STRICT_RECONFIG_CHECK: true, ETCD_INITIAL_ELECTION_TICK_ADVANCE: false}}
"""


def of(algorithm: str) -> str:
    return f"{SMALLEST}\npki: {{algorithm: {algorithm}}}\n"


def hardened(etcd: str) -> str:
    """Return the example's spec with only the settings that this etcd version supports."""
    spec = yaml.safe_load(example("hardened"))
    settings = spec["etcd"]["settings"]
    compact_hash_check = "ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED"
    if etcd == "3.4":
        del settings["ETCD_TLS_MIN_VERSION"]  # added in 3.4.25
        del settings[compact_hash_check]
    if Version.parse(etcd).minor >= 7:
        del settings[compact_hash_check]
        settings["ETCD_FEATURE_GATES"] = "CompactHashCheck=true"
    spec["secrets"] = "embed"  # only first boot copies keys from a separate disk
    return yaml.safe_dump(spec)


CASES = {
    "five members": Case(spec=example("icc-etcd")),
    "separate": Case(spec=SMALLEST),
    "ecdsa-p384": Case(spec=of("ecdsa-p384")),
    "ed25519": Case(spec=of("ed25519")),
    "rsa-2048": Case(spec=of("rsa-2048")),
    "rsa-3072": Case(spec=of("rsa-3072")),
    "IPv6": Case(spec=example("three-members-ipv6")),
    "shared address": Case(spec=example("shared-address")),
    "shared pair": Case(spec=SHARED, bring=bring_pair),
    "brought CA": Case(spec=OWN_CA, bring=bring_ca),
    "brought CAs": Case(spec=OWN_CAS, bring=bring_cas),
    "a CA by openssl.cnf": Case(spec=OWN_CA, bring=bring_openssl_ca),
    "a CA by step": Case(spec=OWN_CA, bring=bring_step_ca),
    "as kubespray": Case(spec=kubespray),
    "as etcdadm": Case(spec=ETCDADM),
    # Peers use a separate network.
    "hardened": Case(spec=hardened),
}


@pytest.fixture(scope="module", params=CASES)
def cluster(
    request: pytest.FixtureRequest, etcd: str, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[NamespaceCluster]:
    """Form a cluster for several tests."""
    with CASES[request.param].form(etcd, tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


# --- promises -------------------------------------------------------------------------


def test_ids_are_the_predicted_ones(cluster):
    """Compare the IDs with the manifest, which was written before the first start."""
    report = json.loads(cluster.etcdctl("member", "list", "-w", "json"))
    assert {m["name"]: m["ID"] for m in report["members"]} == {
        member.name: member.member_id for member in cluster.members
    }
    assert report["header"]["cluster_id"] == int(cluster.manifest["cluster_id"], 16)


def test_urls_are_the_advertised_ones(cluster):
    """Compare each member's published URLs with the manifest."""
    report = json.loads(cluster.etcdctl("member", "list", "-w", "json"))
    assert {m["name"]: (m["peerURLs"], m["clientURLs"]) for m in report["members"]} == {
        member.name: ([member.peer_url], [member.client_url]) for member in cluster.members
    }


def test_every_member_reads_what_was_written(cluster):
    """Read from each single member, over https at its advertised client URL."""
    cluster.etcdctl("put", "greeting", "hello")
    for member in cluster.members:
        read = cluster.etcdctl("get", "greeting", "--print-value-only", ENDPOINTS=member.client_url)
        assert read == "hello"


@pytest.mark.parametrize("cluster", ["shared address"], indirect=True)
def test_a_shared_address_reaches_its_present_member(cluster):
    """Move an address as keepalived does: etcd listens on it at once, with a valid certificate."""
    for member in cluster.members:
        member.ip("address add 192.0.2.20/24 dev eth0 nodad")
        cluster.operator.run("ip", "neigh", "flush", "all")
        output = cluster.etcdctl(
            "endpoint", "status", "-w", "json", ENDPOINTS="https://192.0.2.20:2379"
        )
        assert json.loads(output)[0]["Status"]["header"]["member_id"] == member.member_id
        health = cluster.operator.run("curl", "--silent", "http://192.0.2.20:2381/health")
        assert json.loads(health.stdout)["health"] == "true"
        member.ip("address del 192.0.2.20/24 dev eth0")


@pytest.mark.parametrize("cluster", ["hardened"], indirect=True)
def test_metrics_have_a_port_of_their_own_on_every_member(cluster):
    """Read metrics from another machine with a client certificate, on the same port everywhere."""
    here = cluster.members[0]
    for member in cluster.members:
        url = member.settings["ETCD_LISTEN_METRICS_URLS"]
        assert url == member.client_url.replace(":2379", ":2381")
        answer = here.curl(
            f"{url}/metrics",
            ca=here.settings["ETCD_TRUSTED_CA_FILE"],
            credential=cluster.client_credential,
        )
        assert "etcd_server_has_leader 1" in answer.stdout, answer.stderr
        stranger = here.curl(f"{url}/metrics", ca=here.settings["ETCD_TRUSTED_CA_FILE"])
        assert "etcd_server" not in stranger.stdout


def test_settings_for_etcdctl_work_as_their_file_says(cluster):
    """Run the command in the first lines of etcdctl.env; etcdctl accepts all settings."""
    text = (cluster.client / "etcdctl.env").read_text()
    line, *_ = re.findall(r"^#   (.*etcdctl.*)$", text, re.MULTILINE)
    result = cluster.shell(line)
    assert result.returncode == 0, result.stderr
    assert result.stderr == ""
    # Since 3.7, the table has box characters.
    rows = [re.split(r"\s*[|│]\s*", row) for row in result.stdout.splitlines()]
    assert {row[3]: (row[1], row[2]) for row in rows if "started" in row} == {
        entry["name"]: (entry["member_id"], "started") for entry in cluster.manifest["members"]
    }


def test_members_know_each_other_by_name(cluster):
    """Resolve member names with /etc/hosts, and use them with the certificates."""
    here, second = cluster.members[:2]
    for url in (with_host(second.client_url, second.name), with_host(here.client_url, "localhost")):
        answer = here.curl(
            f"{url}/health",
            ca=here.settings["ETCD_TRUSTED_CA_FILE"],
            credential=cluster.client_credential,
        )
        assert_healthy(answer)


def assert_healthy(answer: subprocess.CompletedProcess[str]) -> None:
    assert json.loads(answer.stdout or "{}").get("health") == "true", answer.stderr


def with_host(url: str, host: str) -> str:
    return re.sub("//.*:", f"//{host}:", url)


def test_json_gateway_answers(cluster):
    """Use the JSON gateway, which needs a server certificate that is also valid for clients."""
    for member in cluster.members:
        answer = cluster.operator.curl(
            f"{member.client_url}/v3/cluster/member/list",
            ca=cluster.client / "ca.pem",
            credential=cluster.client_credential,
            data="{}",
        )
        body = json.loads(answer.stdout or "{}")
        assert {int(m["ID"]) for m in body.get("members", ())} == {
            member.member_id for member in cluster.members
        }, answer.stdout + answer.stderr


# etcd continues after all of these, so only its log shows them.
COMPLAINTS = re.compile(not_prose("unrecognized environment variable|x509|bad certificate|tls: "))


def complaints(log: str) -> list[str]:
    return [line for line in log.splitlines() if COMPLAINTS.search(line)]


def test_etcd_logs_no_warnings(cluster):
    """Check that no setting is unknown and no handshake failed while the cluster formed."""
    for name, log in cluster.formation.items():
        assert complaints(log) == [], name


def test_etcd_warns_of_an_unknown_setting(etcd, tmp_path):
    """Check that the previous test would find a warning."""
    # etcd exits at once, because the URL is invalid.
    settings = {"ETCD_LISTEN_PEER_URLS": "nowhere", "ETCD_LOGGER": "zap", "ETCD_SPELT": "wrong"}
    output = subprocess.run(
        [require_program(f"etcd-{etcd}")],
        env={"PATH": PATH, **settings}, cwd=tmp_path, timeout=30,
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert [line for line in complaints(output.stdout + output.stderr) if "ETCD_SPELT" in line]


# --- rejected clients -----------------------------------------------------------------


def assert_refused(answer: subprocess.CompletedProcess[str]) -> None:
    """Check that the server has rejected the client during the handshake."""
    assert answer.returncode != 0, answer.stdout
    assert "alert" in answer.stderr


def forged(folder: Path, name: str, addresses: Iterable[str] = ()) -> Pair:
    """Return a credential that is valid except for its CA."""
    BroughtCa(folder).issue(name, usages=(SERVER, CLIENT), addresses=addresses)
    return folder / f"{name}.pem", folder / f"{name}-key.pem"


def server_credential(member: Member) -> Pair:
    return member.settings["ETCD_CERT_FILE"], member.settings["ETCD_KEY_FILE"]


def test_the_client_port_is_for_clients_of_this_cluster(cluster, tmp_path):
    member = cluster.members[0]

    def ask(credential: Pair | None) -> subprocess.CompletedProcess[str]:
        url = f"{member.client_url}/health"
        return cluster.operator.curl(url, ca=cluster.client / "ca.pem", credential=credential)

    assert_healthy(ask(cluster.client_credential))
    assert_refused(ask(None))
    assert_refused(ask(forged(tmp_path, "client")))
    eventually(lambda: complaints(member.log) != [], "the refusal in the log")


def test_the_peer_port_is_for_members_of_this_cluster(cluster, tmp_path):
    """Send all requests from a member's own address, so that only their certificates differ."""
    here, server = cluster.members[:2]

    def ask(credential: Pair | None) -> subprocess.CompletedProcess[str]:
        ca = here.settings["ETCD_PEER_TRUSTED_CA_FILE"]
        return here.curl(f"{server.peer_url}/members", ca=ca, credential=credential)

    answer = ask(here.peer_credential)
    names = {member["name"] for member in json.loads(answer.stdout or "[]")}
    assert names == {member.name for member in cluster.members}, answer.stderr

    assert_refused(ask(None))
    common_name = here.settings.get("ETCD_PEER_CERT_ALLOWED_CN", here.name)
    assert_refused(ask(forged(tmp_path, common_name, here.addresses)))
    clients = [entry["name"] for entry in cluster.manifest["clients"]]
    assert "client" in clients
    for name in clients:
        assert_refused(ask((cluster.client / f"{name}.pem", cluster.client / f"{name}-key.pem")))
    if cluster.manifest["layout"] == "separate":
        assert_refused(ask(server_credential(here)))
    eventually(lambda: complaints(server.log) != [], "the refusal in the log")


def test_the_peer_port_rejects_the_client_ca(etcd, tmp_path):
    """Reject a member's server certificate on the peer port, and accept its peer certificate."""
    with formed(SMALLEST, etcd, tmp_path) as cluster:
        *peers, member = cluster.members
        certificate, key = server_credential(member)
        member.kill()
        member.start(ETCD_PEER_CERT_FILE=certificate, ETCD_PEER_KEY_FILE=key)
        source = f'"remote-addr":"{member.addresses[0]}:'
        eventually(
            lambda: all(source in "".join(complaints(peer.log)) for peer in peers),
            "the others refuse it",
        )
        ask = ("endpoint", "health", "--command-timeout=2s")
        assert cluster.try_etcdctl(*ask, ENDPOINTS=member.client_url).returncode != 0
        member.kill()
        member.start()
        cluster.wait_until_healthy()


def test_a_named_clients_common_name_is_its_etcd_user(etcd, tmp_path):
    """Check the permissions of each client's user with authentication enabled."""
    with CASES["hardened"].form(etcd, tmp_path) as cluster:
        backup = {"CERT": "backup.pem", "KEY": "backup-key.pem"}
        prometheus = {"CERT": "prometheus.pem", "KEY": "prometheus-key.pem"}
        read, write = ("get", "app/key", "--print-value-only"), ("put", "app/key", "other")
        for command in (
            "put app/key value",
            "user add root --no-password",
            "user grant-role root root",
            "user add backup --no-password",
            "role add reader",
            "role grant-permission reader read app/ --prefix",
            "user grant-role backup reader",
        ):
            cluster.etcdctl(*command.split())
        assert cluster.etcdctl(*read, **prometheus) == "value"
        cluster.etcdctl("auth", "enable")
        assert cluster.etcdctl(*read, **backup) == "value"
        assert "permission denied" in cluster.try_etcdctl(*write, **backup).stderr
        assert "permission denied" in cluster.try_etcdctl(*read, **prometheus).stderr


# --- restarts -------------------------------------------------------------------------


def test_a_killed_member_rejoins(cluster):
    """Restart a killed leader: it keeps its ID and gets the writes that it has missed."""
    first, *_ = json.loads(cluster.etcdctl("endpoint", "status", "-w", "json"))
    leader = first["Status"]["leader"]
    [victim] = [member for member in cluster.members if member.member_id == leader]
    running = [member.client_url for member in cluster.members if member is not victim]
    victim.kill()
    # A proposal to a leader that has just stopped is lost, and etcdctl does not repeat it.
    write = ("put", "meanwhile", "written", "--command-timeout=1s")
    eventually(
        lambda: cluster.try_etcdctl(*write, ENDPOINTS=",".join(running)).returncode == 0,
        "a write without the former leader",
    )
    victim.start()
    cluster.wait_until_healthy()
    alone = {"ENDPOINTS": victim.client_url}
    # Serializable, so that the member answers from its own data.
    read = ("get", "meanwhile", "--consistency=s", "--print-value-only")
    assert cluster.etcdctl(*read, **alone) == "written"
    [status] = json.loads(cluster.etcdctl("endpoint", "status", "-w", "json", **alone))
    assert status["Status"]["header"]["member_id"] == victim.member_id
