"""imagegen.operations.adopt.obstacles, and wrong usage. tests/real_etcd follows the hints."""

from dataclasses import replace

import pytest

from imagegen.client.messages import ListedMember
from imagegen.etcd.versions import Version
from imagegen.operations.adopt.obstacles import find_obstacles
from imagegen.operations.adopt.survey import Survey, choose_client_url
from tests.helpers.command import Run

MEMBER = ListedMember(
    member_id=0xA,
    name="a",
    peer_urls=("https://10.0.0.1:2380",),
    client_urls=("https://a.test:2379",),
)
OTHER = replace(MEMBER, member_id=0xB, name="b", peer_urls=("https://10.0.0.2:2380",))


def list_findings(member: ListedMember, version: str = "3.5.16") -> list[str]:
    survey = Survey(
        cluster_id=1,
        members=(member, OTHER),
        version=Version.parse(version),
        quota=0,
        database_size=0,
    )
    return [problem.what for problem in find_obstacles(survey, [])]


def test_a_host_name_for_clients_is_no_obstacle():
    assert not list_findings(MEMBER)


@pytest.mark.parametrize(
    ("change", "finding"),
    [
        ({"is_learner": True}, "is a learner"),
        ({"name": "", "client_urls": ()}, "never started"),
        ({"peer_urls": ("http://10.0.0.1:2380",)}, "plain HTTP"),
        ({"client_urls": ("http://10.0.0.1:2379",)}, "plain HTTP"),
        ({"peer_urls": ("https://a.test:2380",)}, "has a host name"),
        ({"peer_urls": ("https://10.0.0.1:2380", "https://10.1.0.1:2380")}, "several peer URLs"),
        ({"client_urls": ("https://0.0.0.0:2379",)}, "is not reachable"),
        ({"client_urls": ("https://localhost:2379",)}, "is not reachable"),
        ({"peer_urls": ("https://127.0.0.1:2380",)}, "is not reachable"),
        ({"peer_urls": ("https://localhost:2380",)}, "is not reachable"),
        ({"peer_urls": ("https://0.0.0.0:2380",)}, "is not reachable"),
        ({"name": "b"}, "its name"),
        ({"name": "a=b"}, "its name"),
        ({"name": "a\x1b[2J"}, "its name 'a\\x1b[2J'"),
    ],
)
def test_an_obstacle_is_named(change, finding):
    assert finding in list_findings(replace(MEMBER, **change))[0]


@pytest.mark.parametrize("version", ["3.3.27", "3.5.1"])
def test_a_version_that_new_members_cannot_run(version):
    assert "is not supported for new members" in list_findings(MEMBER, version)[0]


def test_the_client_url_is_one_that_other_machines_can_use():
    urls = ("http://10.0.0.1:4001", "https://127.0.0.1:2379", "https://10.1.0.1:2379")
    assert choose_client_url(replace(MEMBER, client_urls=urls)) == urls[-1]


FILES = "--ca ca.pem --cert cert.pem --key key.pem"
URL = "--endpoint https://192.0.2.11:2379"


@pytest.mark.parametrize(
    ("arguments", "status", "text"),
    [
        ("prod --endpoint http://192.0.2.11:2379", 1, "etcdctl member update"),
        ("prod --endpoint 192.0.2.11:2379", 1, "is not a URL with a port"),
        ("prod --endpoint https://192.0.2.11:2379,https://192.0.2.12:2379", 1, "of one member"),
        (f"Prod_1 {URL}", 2, "lower-case letters"),
        (f"prod {URL}", 2, "--ca, --cert and --key are required"),
        (f"prod {URL} {FILES}", 1, "The CA key is lost"),
        (f"prod {URL} {FILES} --ca-key k --peer-ca p", 1, "--peer-ca-key: is missing"),
        (f"prod {URL} {FILES} --ca-key k --peer-ca-key p", 2, "requires --peer-ca"),
        (f"prod {URL} {FILES} --ca-key k --password-file p", 2, "requires --user"),
        (f"prod {URL} {FILES} --ca-key k", 1, "ca.pem: cannot read"),
    ],
)
def test_bad_input_is_reported_before_a_connection(arguments, status, text, tmp_path):
    result = Run("adopt", *arguments.split(), cwd=tmp_path)
    assert (result.status, text in " ".join(result.err.split())) == (status, True), result.err
    assert not list(tmp_path.iterdir())
