"""Render the documents of the examples once for all tests."""

from functools import cache

from imagegen.base.yaml import load_trusted_yaml
from imagegen.cluster.cluster import Cluster
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.media.encodings import get_file_text
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki
from tests.conftest import EXAMPLES, NOW, make_cluster

# The examples that do not need an operator's certificates.
RENDERED = ["icc-etcd", "smallest", "three-members-ipv6", "hardened", "release"]


@cache
def built(example: str) -> tuple[Cluster, Pki]:
    cluster = make_cluster((EXAMPLES / f"{example}.yaml").read_text())
    return cluster, issue_pki(cluster, stored=None, now=NOW).pki


def documents(
    example: str, index: int = 0, templates: Templates | None = None, *, secrets: str = "embed"
) -> NodeDocuments:
    cluster, pki = built(example)
    member = cluster.members[index]
    return render_node(cluster, member, pki, templates or Templates(), secrets=secrets)


def files_of(node: NodeDocuments) -> dict[str, dict]:
    return files_in(node.user_data)


def files_in(user_data: str) -> dict[str, dict]:
    """Return the entries of ``write_files`` by their paths, with decoded content."""
    files = load_trusted_yaml(user_data)["write_files"]
    return {file["path"]: {**file, "content": get_file_text(file)} for file in files}


BOTH = """\
cluster: c
members:
  - name: a
    address: 10.0.0.11
    mac: "52:54:00:AA:00:01"
    nics:
      - {interface: ens4, addresses: [10.1.0.11/24, "2001:db8:1::11/64"], gateway: "2001:db8:1::1"}
  - {name: b, address: 10.0.0.12, interface: ens3}
  - {name: d, address: 10.0.0.13, interface: ens3, mac: "52:54:00:aa:00:03"}
network:
  prefix: 24
  gateway: 10.0.0.1
  dns: [10.0.0.53]
  search: [example.org]
  routes: [{to: 10.9.0.0/16, via: 10.0.0.254, metric: 9}]
  mtu: 1400
"""
