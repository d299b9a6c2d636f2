"""What a new member concludes from the pages of another one."""

import json
from types import SimpleNamespace

import pytest

from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.firstboot import witness as module
from imagegen.on_member.firstboot.witness import SETTLE_TIME, Witness

PEER_URL, CLIENT_URL = "https://192.0.2.1:2380", "https://192.0.2.1:2379"
MEMBERS = [
    {"id": 0xA, "peerURLs": [PEER_URL], "clientURLs": [CLIENT_URL]},
    {"id": 0xB, "peerURLs": ["https://192.0.2.2:2380"]},
]


class Server:
    """An etcd with these pages, and each connection to it."""

    def __init__(self):
        self.pages, self.page = {"/members": json.dumps(MEMBERS)}, ""
        self.cluster_id, self.urls = "c", [PEER_URL, CLIENT_URL]

    def connect(self, url, _context):
        if url not in self.urls:
            raise NotYetError("Connection refused")
        return self

    def request(self, _method, path):
        self.page = self.pages.get(path.partition("?")[0], "")

    def getresponse(self):
        status, headers = 200 if self.page else 404, {"X-Etcd-Cluster-ID": self.cluster_id}
        return SimpleNamespace(status=status, read=self.page.encode, headers=headers)

    def close(self):
        pass


@pytest.fixture
def server(monkeypatch):
    server = Server()
    monkeypatch.setattr(module, "create_client_tls", lambda *_: None)
    monkeypatch.setattr(module, "connect", server.connect)
    return server


@pytest.fixture
def witness(server, clock):
    return Witness({"peer_url": PEER_URL}, {"tls": {}, "cluster_id": "c", "member_id": "b"})


def test_a_list_is_stable_only_after_some_time_on_one_connection(witness, server, clock):
    answer, note = witness.list_members()
    assert answer == {"members": MEMBERS, "settled": False, "quorum": False}
    assert "not stable" in note
    clock.sleep(SETTLE_TIME)
    assert witness.list_members()[0]["settled"]

    members = server.pages.pop("/members")
    with pytest.raises(NotYetError):
        witness.list_members()
    server.pages["/members"] = members
    assert not witness.list_members()[0]["settled"]


def test_an_etcd_that_replays_its_wal_lists_no_member(witness, server):
    server.pages["/members"] = "null"
    answer, note = witness.list_members()
    assert answer["members"] == []
    assert "does not list" in note


@pytest.mark.parametrize("page", [MEMBERS, {"waiting": True, "cluster_id": "d"}])
def test_a_member_of_another_cluster_does_not_count(witness, server, page):
    server.cluster_id = "d"
    server.pages = {"/members": json.dumps(page), "/downgrade/enabled": "false"}
    assert witness.list_members()[0] == witness.ask_quorum()[0] == {}


def test_a_request_that_needs_a_quorum_shows_it(witness, server):
    server.pages["/downgrade/enabled"] = "false"
    assert witness.ask_quorum()[0] == {"members": MEMBERS, "settled": False, "quorum": True}
    del server.pages["/members"]
    assert witness.ask_quorum()[0] == {}


@pytest.mark.filterwarnings("error::pytest.PytestUnhandledThreadExceptionWarning")
@pytest.mark.parametrize("urls", [[], [PEER_URL], [PEER_URL, CLIENT_URL]])
def test_silence_is_no_quorum(witness, server, urls):
    server.urls = urls
    assert witness.ask_quorum()[0] == {}


@pytest.mark.parametrize(
    ("server_id", "health", "has_quorum"),
    [("a", "true", True), ("a", "false", False), ("b", "true", False)],
)
def test_only_the_health_of_the_same_member_counts(witness, server, server_id, health, has_quorum):
    """etcd 3.4 shows its quorum only on the client port."""
    server.pages["/metrics"] = f'etcd_server_id{{server_id="{server_id}"}} 1\n'
    server.pages["/health"] = json.dumps({"health": health})
    assert witness.ask_quorum()[0].get("quorum", False) is has_quorum
