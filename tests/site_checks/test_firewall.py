"""The build compares ufw's rules with the spec, if it understands them."""

import json
from base64 import b64encode
from pathlib import Path

import pytest

from imagegen.session.load import load_spec
from tests.conftest import NOW
from tests.site_checks.specs import PEER_NIC, format_members, list_uncertain_warnings

MEMBER = "address: 10.0.0.1N"


def allow(source: str) -> str:
    return f"ufw allow proto tcp from {source} to any port 2379,2380"


def find(*commands: object, member: str = MEMBER, more: str = "") -> list[str]:
    """Return the doubts about a firewall with these commands, of which the first is runcmd[1]."""
    runcmd = json.dumps(["ufw allow 22/tcp", *commands, "ufw --force enable"])
    text = format_members(member, f"{more}\nextra_user_data: {{runcmd: {runcmd}}}")
    return [doubt.what.removeprefix("extra_user_data.") for doubt in list_uncertain_warnings(text)]


@pytest.mark.parametrize(
    "rule",
    [
        *map(allow, ("prometheus.example.org", "10.0.1.7,10.0.1.8", "10.0.1.7, 10.0.1.8")),
        *map(allow, ("10.0.1.7 10.0.1.8", "10.0.1.7-10.0.1.9", "10.0.1.*", "10.0.1.0/33")),
        *map(allow, ("[fd00::7]", "fe80::7%eth0", "10.0.1.7:9090", "{a}")),
        "sudo ufw insert 1 allow in on eth0 from monitor comment 'a; b' >/dev/null || true",
        ["ufw", "allow", "from", "monitor", "comment", "our monitor"],
        "ufw allow from 10.0.1.7 to etcd.example.org port 2379",
        "ufw allow from 10.0.1.7 to any port 2379,9100",
        "ufw allow from 10.0.1.7 to any port 2379/tcp",
        "ufw allow 2379-2380/tcp",
        "ufw allow in on eth0 2379,2380/tcp",
        "ufw allow 2379,2380/tcp from 10.0.0.0/24",
        allow("any") + ' comment "etcd\'s ports"',
    ],
)
def test_a_rule_that_ufw_rejects_is_reported_even_beside_unknown_ones(rule):
    [doubt] = find(rule, allow("$NET"))
    assert doubt.startswith("runcmd[1]: ufw will reject")


@pytest.mark.parametrize(
    "source",
    ["any", "10.0.0.7/24", "10.0.0.0/255.255.255.0", "10.0.0.0/255.0.255.0", "$(dig +short a)"],
)
def test_a_source_that_ufw_may_accept_is_not_reported(source):
    assert not find(allow(source))


def test_a_source_cannot_write_to_the_terminal():
    assert "\x1b" not in find(allow("a\x1b[2J"))[0]


@pytest.mark.parametrize(
    ("network", "member", "more", "blocked"),
    [
        ("10.9.0.0/24", MEMBER, "", "m1 (10.0.0.11), m2 (10.0.0.12), m3 (10.0.0.13),"),
        ("10.0.0.12/31", MEMBER, "", "for m1 (10.0.0.11),"),
        ("0.0.0.0/0", "address: 'fd00::N'", "", "m1 (fd00::1)"),
        ("10.0.0.0/24", PEER_NIC, "network: {prefix: 24}", "m1 (10.1.0.11)"),
        ("10.0.0.0/24", f"{MEMBER}, peer_address: 10.1.0.N", "", "m1 (10.1.0.1)"),
        ("10.1.0.0/24", PEER_NIC, "network: {prefix: 24}", None),
        ("10.0.0.0/24", f"{MEMBER}, peer_address: 192.0.2.N", "etcd: {listen: any}", None),
        # The peers are behind the gateway, so the members connect from `address`.
        (
            "10.0.0.0/24",
            PEER_NIC.replace("10.1.0.1N", "10.N.0.9"),
            "network: {prefix: 24, gateway: 10.0.0.1}",
            None,
        ),
    ],
)
def test_the_peer_port_must_admit_the_source_of_each_member(network, member, more, blocked):
    doubts = find(allow(network), member=member, more=more)
    assert [blocked in doubt for doubt in doubts] == [True] * bool(blocked)


@pytest.mark.parametrize(
    ("other", "is_reported"),
    [
        ("DEBIAN_FRONTEND=noninteractive apt-get install -y ufw", True),
        ("ufw default deny incoming && ufw logging low; ufw deny 23", True),
        ("ufw allow 2380/udp", True),
        ("ufw allow out 2380", True),
        ("ufw allow from 10.0.0.0/24", False),
        ("ufw allow 2000:3000/tcp", False),
        ("ufw allow in on eth1", False),
        ("ufw allow etcd", False),
        ("ufw allow from $NET", False),
        ("ufw default allow incoming", False),
        ("ufw disable", False),
        ("iptables -I INPUT -j ACCEPT", False),
        ("cp /srv/before.rules /etc/ufw/", False),
    ],
)
def test_members_are_reported_only_if_no_command_may_admit_them(other, is_reported):
    assert len(find(allow("10.9.0.0/24"), other)) == is_reported


def test_a_rule_in_a_script_is_reported_once():
    script = json.dumps(f"#!/bin/sh\n{allow('monitor')}\n")
    site = (
        f"extra_user_data: {{runcmd: [/a.sh], write_files: [{{path: /a.sh, content: {script}}}]}}"
    )
    assert len(list_uncertain_warnings(format_members(MEMBER, site))) == 1


@pytest.mark.parametrize(
    ("other", "member", "is_reported"),
    [
        ("id", MEMBER, True),
        ("ufw limit 2222/tcp comment ssh", MEMBER, False),
        ("id", f"{MEMBER}, ssh_address: forwarded-N", False),
    ],
)
def test_the_port_of_ssh_must_be_open(other, member, is_reported):
    doubts = find(allow("any"), other, member=member, more="ssh: {port: 2222}")
    assert [doubt.startswith("runcmd[0]") for doubt in doubts] == [True] * is_reported


@pytest.mark.parametrize(
    ("command", "is_reported"),
    [
        ("/usr/local/sbin/open-peers", False),
        ("sh /opt/setup.sh", False),
        ("curl https://example.org/setup | sh", False),
        ("mkdir -p /opt/app", True),
    ],
)
def test_a_program_of_the_image_may_add_rules(command, is_reported):
    assert bool(find(command, allow("10.9.0.0/24"))) is is_reported


def judge(*commands: str) -> list[str]:
    """Return "doubt" or "warning" for each finding about a firewall with these commands."""
    site = f"extra_user_data: {{runcmd: {json.dumps([*commands, 'ufw --force enable'])}}}"
    loaded = load_spec(Path("c.yaml"), format_members(MEMBER, site).encode(), now=NOW)
    problems = (problem for problem in loaded.problems if "extra_user_data" in problem.what)
    return ["doubt" if problem.is_uncertain else "warning" for problem in problems]


@pytest.mark.parametrize(
    ("commands", "findings"),
    [
        ("ufw allow from 10.0.0.0/24 to any port 2379:2381 proto tcp", []),
        ("ufw allow 2000:3000/tcp", []),
        ("ufw allow ssh", ["warning"]),
        ("ufw allow 2379/tcp", ["warning"]),
        ("ufw allow $PORT", ["warning"]),
        ("ufw allow from $NET to any port 2379,2380 proto tcp", []),
        ("ufw deny 2379; ufw deny 2380", ["doubt"]),
        ("ufw allow 2379/tcp; ufw allow 2380/udp", ["doubt"]),
        ("ufw allow in on lo", ["doubt"]),
    ],
)
def test_the_parser_judges_the_ports_if_it_understands_all_commands(commands, findings):
    assert judge(commands) == findings


@pytest.mark.parametrize(
    ("rule", "is_reported"),
    [
        ("ufw allow out 53; ufw allow out http; ufw allow out ntp; ufw allow out on lo", True),
        ("ufw allow out 2380/udp", True),
        ("ufw allow out proto tcp to 10.9.0.0/24 port 2379,2380", True),
        ("ufw allow out proto tcp to 10.0.0.0/24 port 2379,2380", False),
        ("ufw allow out 2000:3000/tcp", False),
        ("ufw allow out on eth0", False),
        ("ufw allow out to $NET", False),
        ("ufw allow out etcd", False),
        ("ufw default allow outgoing", False),
    ],
)
def test_members_must_be_allowed_to_connect_to_each_other(rule, is_reported):
    assert judge("ufw default deny outgoing", allow("any"), rule) == ["doubt"] * is_reported


@pytest.mark.parametrize(
    ("file", "is_reported"),
    [
        ({"encoding": "b64", "content": "AAAAQxufwAAA"}, True),
        ({"encoding": "b64", "content": "AAAA/ufw/AAA"}, True),
        ({"content": "the bufwriter"}, True),
        ({"content": f"echo {'A' * 100_000}/ufw+AAAA | base64 -d"}, True),
        ({"content": f"ufw {'-' * 100_000}"}, False),
        ({"encoding": "b64", "content": b64encode(allow("any").encode()).decode()}, False),
    ],
)
def test_only_words_in_text_can_be_commands(file, is_reported):
    site = {
        "runcmd": [allow("10.0.0.12/31"), "ufw enable"],
        "write_files": [{"path": "/x", **file}],
    }
    doubts = list_uncertain_warnings(format_members(MEMBER, f"extra_user_data: {json.dumps(site)}"))
    assert ["for m1 " in doubt.what for doubt in doubts] == [True] * is_reported
