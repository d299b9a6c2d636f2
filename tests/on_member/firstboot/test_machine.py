"""First boot waits for the clock and the addresses."""

import pytest

from imagegen.on_member.firstboot import machine
from tests.on_member.firstboot.surroundings import read_result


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
