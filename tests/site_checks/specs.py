"""Specs with several addresses, and the doubts that loading a spec raises."""

from pathlib import Path

from imagegen.base.problems import Problem
from imagegen.session.load import load_spec
from tests.conftest import NOW

#: Three sites. Only a policy route leads from etcd's NIC to the other sites.
POLICY_ROUTE = """address: 10.N.20.3, network_config: {version: 2, ethernets: {
    host0: {addresses: [10.N.10.3/24], routes: [{to: default, via: 10.N.10.1}]},
    host1: {addresses: [10.N.20.3/24], routes: [{to: default, via: 10.N.20.1, table: 2}],
      routing-policy: [{from: 10.N.20.3, table: 2}]}}}"""
#: The members have a second NIC for the traffic between them.
PEER_NIC = """address: 10.0.0.1N, interface: a, peer_address: 10.1.0.1N,
    nics: [{interface: b, addresses: [10.1.0.1N/24]}]"""


def format_members(settings: str, more: str = "") -> str:
    """Return a spec of three members with these settings, in which N is the member's number."""
    members = (f"  - {{name: m{n}, {settings.replace('N', n)}}}\n" for n in "123")
    return f"cluster: c\nmembers:\n{''.join(members)}{more}\n"


def list_uncertain_warnings(text: str) -> list[Problem]:
    """Return the warnings about a spec that are notes in `check`."""
    loaded = load_spec(Path("c.yaml"), text.encode(), now=NOW)
    return [problem for problem in loaded.problems if problem.is_uncertain]
