"""A site's file must not take the seed's network away at a member's first reboot."""

import json
from base64 import b64encode
from pathlib import Path

import pytest

from imagegen.session.load import load_spec
from tests.conftest import NOW
from tests.helpers.command import Run, append, spec_of
from tests.site_checks.specs import PEER_NIC, format_members

STATIC = "network: {prefix: 24}"
SEED_FILE = "/etc/netplan/50-cloud-init.yaml"
UNNAMED, NAMED = "address: 10.0.0.1N", "address: 10.0.0.1N, interface: ens3"
WITH_MAC = "address: 10.0.0.1N, mac: '52:54:00:00:00:0N'"


def netplan(**ethernets) -> str:
    return json.dumps({"network": {"version": 2, "ethernets": ethernets}})


DHCP = netplan(ens3={"dhcp4": True})
OWN_ADDRESS = netplan(ens3={"addresses": ["${imagegen.address}/24"]})
ALL_NICS = netplan(all={"match": {"name": "en*"}, "dhcp4": True})


def judge(site, member=UNNAMED, network=STATIC) -> list[bool | None]:
    """Return for each conflict whether it stops new seeds, or None if it is only a doubt."""
    text = format_members(member, f"{network}\nextra_user_data: {json.dumps(site)}")
    problems = load_spec(Path("c.yaml"), text.encode(), now=NOW).problems
    conflicts = (problem for problem in problems if "seed's network" in problem.what)
    return [None if problem.is_uncertain else problem.blocks_seeds for problem in conflicts]


def write(path, content, **more):
    return {"write_files": [{"path": path, "content": content, **more}]}


@pytest.mark.parametrize(
    ("member", "site"),
    [
        (UNNAMED, write(SEED_FILE, DHCP)),
        (UNNAMED, write("etc/netplan//50-cloud-init.yaml", "", defer=True)),
        (UNNAMED, write(SEED_FILE, b64encode(DHCP.encode()).decode(), encoding="b64")),
        (UNNAMED, write(SEED_FILE, netplan(ens3={"addresses": ["10.0.0.11/24"]}))),
        (UNNAMED, write(SEED_FILE, netplan(ens3={"addresses": ["110.0.0.11/24"]}))),
        (UNNAMED, write("/etc/network/interfaces.d/50-cloud-init", "iface eth0 inet dhcp")),
        (UNNAMED, write("/etc/netplan/99-site.yaml", ALL_NICS)),
        (UNNAMED, write("/etc/systemd/network/05-a.network", "[Match]\nName=e*\n[Network]")),
        (NAMED, write("/etc/netplan/01-site.yaml", ALL_NICS)),
        (NAMED, write("/etc/netplan/60-a.yaml", "network: {bonds: {a: {interfaces: [ens3]}}}")),
        (NAMED, write("/etc/systemd/network/10-netplan-ens3.network", "[Match]\nName=ens3")),
        (PEER_NIC, write(SEED_FILE, netplan(a={"addresses": ["${imagegen.address}/24"]}))),
        (PEER_NIC, write("/etc/systemd/network/05-b.network", "[Match]\nName=b\n[Network]")),
        (NAMED, write("/etc/systemd/network/10-ens3.network", "[Match]\nName=ens3\n[Network]")),
        (
            WITH_MAC,
            write("/etc/netplan/9.yaml", netplan(a={"match": {"macaddress": "52:54:00:00:00:02"}})),
        ),
    ],
)
def test_a_file_that_replaces_the_network_is_an_error(member, site):
    assert judge(site, member) == [True]


@pytest.mark.parametrize(
    ("member", "site"),
    [
        (UNNAMED, write(SEED_FILE, OWN_ADDRESS)),
        (UNNAMED, write(SEED_FILE, "# a comment", append=True)),
        (NAMED, write("/etc/netplan/60-storage.yaml", netplan(ens4={"dhcp4": True}))),
        (UNNAMED, write("/etc/netplan/60-storage.yaml", netplan(eth1={"dhcp4": True}))),
        (UNNAMED, write("/etc/netplan/60-broken.yaml", "network: [")),
        (UNNAMED, write("/etc/network/interfaces", "auto lo")),  # the image has netplan
        (UNNAMED, write("/etc/systemd/network/05-a.network", "[Match]\nName=wg0\n[Network]")),
        (UNNAMED, write("/etc/systemd/network/99-a.network", "[Match]\nName=e*\n[Network]")),
        (NAMED, write("/etc/netplan/60-mtu.yaml", netplan(ens3={"mtu": 9000}))),  # it is merged
        (NAMED, write("/etc/netplan/60-a.yaml", netplan(a={"match": {"name": "ens4"}}))),
        (
            WITH_MAC,
            write("/etc/netplan/9.yaml", netplan(a={"match": {"macaddress": "52:54:00:00:00:09"}})),
        ),
    ],
)
def test_other_files_pass(member, site):
    assert not judge(site, member)


@pytest.mark.parametrize(
    "site",
    [
        write("/etc/netplan/60-site.yaml", DHCP),
        write("/etc/systemd/network/05-a.network", "[Match]\nName=eth0\n[Network]\nDHCP=yes"),
        write(SEED_FILE, "", source={"uri": "https://example.org/a"}),
    ],
)
def test_what_only_the_machine_knows_is_a_doubt(site):
    assert judge(site) == [None]


def test_only_a_network_of_the_spec_can_be_lost():
    site = write(SEED_FILE, DHCP)
    assert not judge(site, network="")
    assert not judge(site, network=f"{STATIC}\ntargets: [ec2]")
    assert not judge(site, network="network: {dhcp: true}")
    assert not judge(site, f"{UNNAMED}, network_config: {{config: disabled}}", network="")
    assert judge(write(SEED_FILE, netplan()), network="network: {dhcp: true}") == [True]


@pytest.mark.parametrize(
    ("command", "is_reported"),
    [
        (f"rm -f {SEED_FILE}", True),
        ("rm /etc/netplan/*.yaml && netplan apply", True),
        (f"cat /srv/net >{SEED_FILE}", True),
        (f"cp /srv/net '{SEED_FILE}'", True),
        (f"mv {SEED_FILE} /root", True),
        (f"cp {SEED_FILE} /root", False),
        (f"chmod 600 {SEED_FILE}; echo '# a' >>{SEED_FILE}", False),
        (f"rm {SEED_FILE}; echo '{OWN_ADDRESS}' >/etc/netplan/1.yaml", False),
    ],
)
def test_a_command_only_gets_a_warning(command, is_reported):
    assert judge({"runcmd": [command]}) == [False] * is_reported


def test_a_refresh_only_warns(tmp_path):
    (tmp_path / "c.yaml").write_text(f"{spec_of('c')}{STATIC}\n")
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
    append(tmp_path / "c.yaml", f"extra_user_data: {json.dumps(write(SEED_FILE, DHCP))}")
    for *arguments, status in (("check", 1), ("build", "--force", 1), ("build", "--refresh", 0)):
        run = Run(*arguments, "c.yaml", cwd=tmp_path)
        assert (run.status, SEED_FILE in run.out + run.err) == (status, True)
