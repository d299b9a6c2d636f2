"""Test the types of settings, such as addresses, names and times."""

import json
import subprocess

import pytest

from imagegen.specification.read import parse_spec
from tests.conftest import require_program
from tests.specification.specs import (
    PLAIN,
    STATIC,
    Fault,
    assert_reported,
    find_problems,
    list_settings_with,
)

FAULTS = {
    "unquoted mac": Fault(
        STATIC.replace("interface: ens3}", "mac: 52:54:00:12:34:56}", 1),
        ("the number 41135085296", '"52:54:00:12:34:56"'),
    ),
    "control characters": Fault(
        PLAIN + 'ssh_authorized_keys: ["ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== \\e[2Jme"]\n',
        ("ssh_authorized_keys[0]", "not an SSH public key"),
    ),
    "multicast mac": Fault(
        STATIC.replace("interface: ens3", 'mac: "53:54:00:00:00:01"', 1), ("multicast",)
    ),
    "mac of the loopback interface": Fault(
        STATIC.replace("interface: ens3", 'mac: "00:00:00:00:00:00"', 1), ("loopback",)
    ),
    "gateway at the broadcast address": Fault(
        STATIC.replace("gateway: 10.0.0.1", "gateway: 10.0.0.255"), ("network.gateway", "last")
    ),
    "dot after a domain": Fault(
        STATIC.replace("prefix: 24", "prefix: 24, search: [Corp.example.]"),
        ("network.search[0]", "write corp.example"),
    ),
    "name with underscore": Fault(PLAIN.replace("name: d", "name: d_1"), ("not a host name",)),
    "name in capitals": Fault(PLAIN.replace("name: d", "name: D"), ("not a host name",)),
    "name with path": Fault(PLAIN.replace("name: d", "name: ../d"), ("not a host name",)),
    "dots in a path": Fault(PLAIN + "etcd: {data_directory: /var/../etc}\n", ("'..'",)),
    "host bits in a route": Fault(
        STATIC.replace(
            "gateway: 10.0.0.1}", "gateway: 10.0.0.1, routes: [{to: 10.9.0.1/16, via: 10.0.0.1}]}"
        ),
        ("network.routes[0].to", "host bits"),
    ),
    "time without offset": Fault(
        PLAIN + 'bootstrap_until: "2027-01-01T00:00:00"\n', ("bootstrap_until", "offset")
    ),
    "unquoted time": Fault(
        PLAIN + "bootstrap_until: 2027-01-01T00:00:00Z\n", ("bootstrap_until", "quote it")
    ),
    "short digest": Fault(
        PLAIN + 'install: {mode: release, release: {version: "3.5.33", sha256: {amd64: abc}}}\n',
        ("sha256.amd64", "64 hexadecimal digits"),
    ),
    "etcd that corrupts data": Fault(
        PLAIN + 'etcd: {version: "3.5.1"}\n', ("etcd.version", "corrupt")
    ),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


def test_slash_at_the_end_of_a_path_is_ignored():
    text = PLAIN + "etcd: {data_directory: /srv/etcd/}\n"
    assert parse_spec(text, source="c.yaml")[0].etcd.data_directory == "/srv/etcd"
    assert any("'/' is not" in line for line in find_problems(text.replace("/srv/etcd/", "/")))


@pytest.mark.parametrize("time", ["0001-01-01T00:00:00+23:59", "9999-12-31T23:59:59-23:59"])
def test_time_outside_the_years_of_utc_is_an_error(time):
    assert list_settings_with("error", f'{PLAIN}bootstrap_until: "{time}"\n') == ["bootstrap_until"]


KEY = "AAAAC3NzaC1lZDI1NTE5AAAAIBv3yIYAWYpXjCtHbIVUFxIrgvLBTUBMyOBMfCDdeDFR"


@pytest.mark.parametrize(
    "line",
    [
        f"ssh-ed25519 {KEY}",
        f"ssh-ed25519 {KEY} ops at example.org",
        f"ssh-ed25519\t{KEY}\tops",
        f"restrict ssh-ed25519  {KEY}  ops",
        f"restrict,pty ssh-ed25519 {KEY} ops",
        f'from="10.0.0.0/8",command="echo \\"hello you\\"" ssh-ed25519 {KEY}',
        f"ssh-ed25519 {KEY[:40]} ops",
        f"ssh-ed25519 {KEY[:41]} ops",
        f"ssh-rsa {KEY} ops",
        f"ssh-ed25519 {KEY[4:]}",
        f"restrict, pty ssh-ed25519 {KEY}",
        f"ssh-ed25519{KEY}",
        "~/.ssh/id_ed25519.pub",
    ],
)
def test_public_key_is_valid_only_if_ssh_can_read_it(line, tmp_path):
    (tmp_path / "authorized_keys").write_text(f"{line}\n")
    command = (require_program("ssh-keygen"), "-l", "-f", tmp_path / "authorized_keys")
    is_valid = subprocess.run(command, capture_output=True, check=False).returncode == 0
    spec = f"{PLAIN}ssh_authorized_keys:\n  - {json.dumps(line)}\n"
    assert (find_problems(spec) == []) is is_valid
