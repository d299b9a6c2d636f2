"""First boot waits for the clock and the addresses, and recognises files of a power cut."""

from hashlib import sha256

import pytest

from imagegen.on_member.common.errors import LostError
from imagegen.on_member.firstboot import machine
from tests.on_member.firstboot.surroundings import read_console, read_result, write


def test_it_waits_until_the_certificates_are_valid(config, progress, clock):
    machine.wait_for_clock(config | {"not_before": clock.format_time(6)}, progress)
    assert clock.elapsed == 6


@pytest.mark.parametrize(("nics", "word"), [(["lo"], "driver"), (["lo", "ens3"], "DHCP")])
def test_it_waits_for_its_address(config, progress, programs, clock, monkeypatch, nics, word):
    monkeypatch.setattr("socket.if_nameindex", lambda: nics)
    programs.answer("ip", (0, "ens3 UP 192.0.2.9/24"))
    config["addresses"].append("203.0.113.77")
    clock.events = [config["addresses"].pop]
    machine.wait_for_addresses(config, progress)
    assert "192.0.2.9/24" in read_result(config)["reason"]
    assert word in read_result(config)["hint"]


@pytest.mark.parametrize("rest", [b"", b"a" * 4096, b"a\0"], ids=len)
def test_each_file_is_checked(config, progress, rest):
    contents = {"intact": b"whole", "edited": b"a", "damaged": rest}
    for name, content in contents.items():
        write(config, name, content)
        config["files"][f"/{name}"] = sha256(b"whole").hexdigest()[:4]
    with pytest.raises(LostError, match="/damaged"):
        machine.check_files(config, progress)
    assert "/edited differs" in read_console(config)
