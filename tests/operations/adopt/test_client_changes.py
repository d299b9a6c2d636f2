"""What clients notice of an adoption. tests/real_etcd compares its findings with real members."""

from dataclasses import replace
from ipaddress import ip_address

import pytest

from imagegen.base.problems import Problem, Severity
from imagegen.client.messages import ListedMember
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import MemberAdopted
from imagegen.etcd.versions import Version
from imagegen.operations.adopt.adoption import create_record
from imagegen.operations.adopt.client_changes import OldService, find_client_changes
from imagegen.operations.adopt.client_port import ClientPort
from imagegen.operations.adopt.new_spec import NewSpec
from imagegen.operations.adopt.old_settings import listens_everywhere
from imagegen.operations.adopt.survey import Survey
from imagegen.pki import pem
from imagegen.pki.model import CLIENT_CA, Leaf, Role
from imagegen.pki.sign import Signer, create_authority
from imagegen.store.identity import determine_identity
from tests.conftest import NOW

URL, PEER_URL = "https://10.0.0.1:2379", "https://10.0.0.1:2380"
MEMBER = MemberAdopted(at=NOW, name="a", member_id=1, peer_url=PEER_URL, client_url=URL)
LISTED = ListedMember(member_id=1, name="a", peer_urls=(PEER_URL,), client_urls=(URL,))
SURVEY = Survey(
    cluster_id=1, members=(LISTED,), version=Version(3, 5, 36), quota=1, database_size=0
)
CA, OTHER_CA = (
    Signer(create_authority(CLIENT_CA, cluster=name, algorithm="ecdsa-p256", days=9, now=NOW), None)
    for name in ("old", "other")
)


def sign(*names: object, ca: Signer = CA):
    leaf = Leaf(owner="a", role=Role.SERVER, common_name="a", sans=names, days=1)
    return pem.parse_certificates(ca.sign(leaf, pem.KEY_MAKERS["ecdsa-p256"](), NOW))[0]


PORT = ClientPort(
    member=MEMBER,
    certificate=sign("a"),
    accepts_anonymous=False,
    serves_gateway=False,
    serves_v2=False,
)
OLD = OldService(
    survey=SURVEY,
    ports=[PORT],
    has_authentication=False,
    settings={"ETCD_NAME": "a"},
    client_chain=[sign()],
)


def plan(old: OldService) -> Cluster:
    [port] = old.ports
    spec = NewSpec(
        cluster="prod",
        members=[MEMBER],
        version=SURVEY.version,
        quota=2**31,
        listens_everywhere=listens_everywhere(old.settings),
        server_names={"a": set(map(str, pem.get_sans(port.certificate or sign())))},
    ).parse()
    record = create_record(spec, 1, [MEMBER], NOW)
    return Cluster(spec=spec, identity=determine_identity(spec, record, now=NOW))


def list_changes(old: OldService) -> list[Problem]:
    changes = find_client_changes(old, plan(old), [CA.certificate])
    return [change for change in changes if change.severity is not Severity.NOTE]


def with_port(**changes: object) -> OldService:
    return replace(OLD, ports=[replace(PORT, **changes)])


def listening(urls: str) -> OldService:
    return replace(OLD, settings={"ETCD_LISTEN_CLIENT_URLS": urls})


@pytest.mark.parametrize(
    "old",
    [
        OLD,
        with_port(serves_gateway=True),
        listening(f"{URL},https://127.0.0.1:2379,https://localhost:2379"),
        listening("https://0.0.0.0:2379"),
        with_port(certificate=sign("*.example.org", "node1", ip_address("10.0.0.100"))),
    ],
)
def test_nothing_changes(old):
    assert list_changes(old) == []


@pytest.mark.parametrize(
    ("old", "finding"),
    [
        (with_port(accepts_anonymous=True), "without a certificate"),
        (replace(with_port(serves_gateway=True), has_authentication=True), "common name"),
        (with_port(serves_v2=True), "v2 API"),
        (with_port(certificate=sign("a", ca=OTHER_CA)), "a different CA will sign"),
        (with_port(certificate=sign("etcd_1")), "SANs that cannot be carried over to the spec"),
        (replace(OLD, client_chain=[sign(ca=OTHER_CA)]), "will reject this certificate"),
        (listening(f"{URL},http://127.0.0.1:2379"), "http://127.0.0.1:2379"),
        (listening(f"{URL},https://10.0.0.1:4001"), ":4001"),
        (listening(f"{URL},https://10.1.0.1:2379"), "10.1.0.1"),
        (listening("https://[:x"), "will not listen"),
        (replace(OLD, ports=[ClientPort(member=MEMBER)]), "cannot tell which host names"),
        (replace(OLD, settings={}), "settings such as compaction"),
    ],
)
def test_a_change_is_a_warning(old, finding):
    [change] = list_changes(old)
    assert (finding in change.what, change.severity) == (True, Severity.WARNING)


def test_keys_of_the_v2_api_are_an_error():
    [change] = list_changes(with_port(serves_v2=True, v2_keys=("/service",)))
    assert change.severity is Severity.ERROR


def test_the_names_of_the_server_certificate_are_kept():
    names = ("a", "node1", "localhost", *map(ip_address, ("10.0.0.1", "10.0.0.100", "127.0.0.1")))
    [member] = plan(with_port(certificate=sign(*names))).spec.members
    assert (member.dns_names, member.extra_addresses) == (("node1",), (ip_address("10.0.0.100"),))
