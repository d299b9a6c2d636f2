"""imagegen.pki.certificate_checks: valid certificates have no problems, each fault is reported."""

from dataclasses import replace
from datetime import timedelta

import pytest

from imagegen.base.problems import Severity
from imagegen.pki.certificate_checks import check_authority, check_credential, check_leaf
from imagegen.pki.leaves import plan_client_leaves, plan_member_leaves
from imagegen.pki.model import Credential, Leaf, Role
from tests.conftest import NOW
from tests.pki import chains
from tests.pki.chains import ca_true, limits, make
from tests.pki.clusters import (
    create_cluster,
    issue,
)


def test_check_credential_reports_each_fault():
    """`imagegen check` uses this function for the certificates in a seed."""
    cluster = create_cluster()
    pki = issue(cluster).pki
    server, peer = plan_member_leaves(cluster, cluster.members[0])
    credentials = pki.members["etcd-1"]
    ca_pem = pki.ca.certificate_pem

    def find_problems(credential: Credential, leaf=server, ca=ca_pem, now=NOW) -> list[str]:
        problems = check_credential(credential, leaf, ca_pem=ca, now=now, where="user-data")
        assert all(problem.where == "user-data" for problem in problems)
        return [problem.what for problem in problems]

    assert find_problems(credentials.server) == []
    assert find_problems(credentials.peer, leaf=peer, ca=pki.peer_ca.certificate_pem) == []
    assert find_problems(pki.client, leaf=plan_client_leaves(cluster)[0]) == []
    [message] = find_problems(credentials.server, now=NOW + timedelta(days=2000))
    assert "2029-11-30" in message
    [message] = find_problems(credentials.server, ca=pki.peer_ca.certificate_pem)
    assert "CN=etcd peer CA,O=icc-etcd" in message
    [message, *_] = find_problems(pki.members["etcd-2"].server)
    assert "is missing 10.240.0.11" in message
    [message] = find_problems(replace(credentials.server, key_pem=credentials.peer.key_pem))
    assert "private key" in message
    assert "serverAuth" in find_problems(pki.client)[0]
    assert find_problems(replace(credentials.server, key_pem="")) == ["is not PEM"]
    [message] = find_problems(
        replace(credentials.server, certificate_pem=credentials.server.key_pem)
    )
    assert message.endswith("only: private key")
    ca_credential = Credential(certificate_pem=ca_pem, key_pem=pki.ca.key_pem or "")
    assert "CA:TRUE" in find_problems(ca_credential)[0]


def test_names_that_only_a_cas_issuer_forbids_cause_a_warning():
    cluster = create_cluster()
    root = make("root", None, ca_true(), limits(excluded=["10.240.0.0/24"]))
    chain = [make("issuing", root, ca_true()).certificate, root.certificate]
    leaves = plan_member_leaves(cluster, cluster.members[0])
    [problem] = check_authority(chain, leaves, key=None, now=chains.NOW)
    assert problem.severity is Severity.WARNING
    assert all(name in problem.what for name in ("CN=root", "10.240.0.11"))


@pytest.mark.parametrize(
    ("name", "is_covered"), [("a.example.org", True), ("a.b.example.org", False)]
)
def test_a_wildcard_stands_for_one_label(name, is_covered):
    wanted = Leaf(owner="a", role=Role.SERVER, common_name="a", days=1, sans=(name,))
    pair = chains.leaf(make("root", None, ca_true()), names=["*.example.org"])
    problems = check_leaf([pair.certificate], wanted, key=None, roots=(), now=chains.NOW)
    assert (problems == []) is is_covered
