"""Test the checks of servers that members use."""

import pytest

from tests.specification.specs import PLAIN, STATIC, find_problems

#: Settings with a server on the machine where the spec was written, and their paths.
LOOPBACK = {
    "network: {dhcp: true, dns: [127.0.0.53]}": "network.dns[0]: 127.0.0.53 ",
    "install: {apt: {proxy: 'http://localhost:3142'}}": "install.apt.proxy: localhost ",
    "install: {apt: {mirror: 'http://[::1]/debian'}}": "install.apt.mirror: ::1 ",
    "install: {mode: release, release: {version: 3.5.36, sha256: {}, url: 'http://127.0.0.1/x'}}": (
        "install.release.url: 127.0.0.1 "
    ),
    "ntp: {servers: [localhost.localdomain]}": "ntp.servers[0]: localhost.localdomain ",
    "ntp: {servers: [ip6-localhost]}": "ntp.servers[0]: ip6-localhost ",
    "install: {apt: {proxy: 'http://me:secret@0.0.0.0:3142'}}": "install.apt.proxy: 0.0.0.0 ",
    "renewal: {url: 'http://LOCALHOST.:8000/'}": "renewal.url: LOCALHOST. ",
    "backup: {repository: 's3:http://localhost:9000/b', password_file: p}": (
        "backup.repository: localhost "
    ),
    "extra_user_data: {apt: {conf: 'Acquire::http::Proxy \"http://127.0.0.1:3142\";'}}": (
        "extra_user_data.apt: 127.0.0.1 "
    ),
    "extra_user_data: {ntp: {servers: [127.0.0.1, ntp.example.org]}}": (
        "extra_user_data.ntp: 127.0.0.1 "
    ),
}


@pytest.mark.parametrize("settings", LOOPBACK)
def test_servers_with_a_loopback_address_are_reported(settings):
    problems = [
        problem for problem in find_problems(f"{PLAIN}{settings}\n") if "loopback" in problem
    ]
    assert len(problems) == 1
    assert LOOPBACK[settings] in problems[0]
    assert problems[0].startswith("warning: ")


@pytest.mark.parametrize(
    "config",
    [
        "{version: 2, ethernets: {e: {addresses: [10.0.0.1/24], nameservers: {addresses: [%s]}}}}",
        "{version: 1, config: [{type: physical, name: e, subnets: [{type: dhcp}]}, "
        "{type: nameserver, address: [%s]}]}",
    ],
)
def test_loopback_address_in_a_network_config_is_reported(config):
    text = PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")
    assert "network_config: 127.0.0.53 " in str(find_problems(text % "127.0.0.53"))
    assert "loopback" not in str(find_problems(text % "10.0.0.53"))


def test_members_own_loopback_address_is_not_reported():
    config = "{version: 2, ethernets: {lo: {addresses: [127.0.0.2/8]}, e: {dhcp4: true}}}"
    text = PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")
    assert "loopback" not in str(find_problems(text))
    assert find_problems(STATIC) == []
