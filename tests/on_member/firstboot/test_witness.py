"""A new member recognises the quorum of etcd 3.4, which only its client port shows."""

import json
from types import SimpleNamespace

import pytest

from imagegen.on_member.firstboot import witness

PEER_URL = "https://192.0.2.1:2380"
MEMBERS = [{"id": 0xA, "peerURLs": [PEER_URL], "clientURLs": ["https://192.0.2.1:2379"]}]


class Connection:
    """A connection to a server with these pages."""

    def __init__(self, pages):
        self.pages, self.page = pages, ""

    def request(self, _method, path):
        self.page = self.pages.get(path.partition("?")[0], "")

    def getresponse(self):
        status, headers = 200 if self.page else 404, {"X-Etcd-Cluster-ID": "c"}
        return SimpleNamespace(status=status, read=self.page.encode, headers=headers)

    def close(self):
        pass


@pytest.mark.parametrize(
    ("server_id", "health", "has_quorum"),
    [("a", "true", True), ("a", "false", False), ("b", "true", False)],
)
def test_only_the_health_of_the_same_member_counts(monkeypatch, server_id, health, has_quorum):
    pages = {
        "/members": json.dumps(MEMBERS),
        "/metrics": f'etcd_server_id{{server_id="{server_id}"}} 1\n',
        "/health": json.dumps({"health": health}),
    }
    monkeypatch.setattr(witness, "create_client_tls", lambda *_: None)
    monkeypatch.setattr(witness, "connect", lambda *_: Connection(pages))
    answer, _ = witness.Witness({"peer_url": PEER_URL}, {"tls": {}, "cluster_id": "c"}).ask_quorum()
    assert answer.get("quorum", False) is has_quorum
