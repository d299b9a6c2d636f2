"""A member says what is wrong where people look."""

from pathlib import Path

import pytest

from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.firstboot import addresses, machine


@pytest.fixture
def progress(tmp_path: Path) -> Progress:
    for name in ("console", "tty0", "etc/issue"):
        write_file(tmp_path / name, "")
    config = {name: str(tmp_path / name) for name in ("state_dir", "finished", "console")}
    config |= dict.fromkeys(("member", "member_id", "cluster", "cluster_id", "instance_id"), "a")
    return Progress(config | {"root": str(tmp_path), "addresses": ["192.0.2.11"]}, "address")


def test_the_serial_port_and_the_screen_get_each_line(progress, tmp_path):
    progress.report("waiting", "for b")
    for device in ("console", "tty0"):
        assert (tmp_path / device).read_text() == "imagegen: a: waiting: for b\n"


def test_the_screen_does_not_depend_on_a_serial_port(progress, tmp_path):
    (tmp_path / "console").unlink()
    progress.report("waiting", "for b")
    assert "for b" in (tmp_path / "tty0").read_text()


def test_the_last_line_stays_above_the_login_prompt(progress, tmp_path):
    progress.report("waiting", "for b")
    progress.report("failed", r"\l")  # agetty would replace this
    issue = tmp_path / "etc/issue.d/imagegen.issue"
    assert issue.read_text() == "imagegen: a: failed: \\\\l\n"


@pytest.mark.parametrize(("nics", "cause"), [(["lo"], "driver"), (["lo", "ens3"], "MAC")])
def test_a_missing_address_has_its_likely_cause(nics, cause, progress, monkeypatch):
    answers = iter((False, True))
    monkeypatch.setattr(addresses, "can_bind", lambda _: next(answers))
    monkeypatch.setattr(addresses, "run_program", lambda *_: (0, ""))
    monkeypatch.setattr(machine, "ASK_EVERY", 0)
    monkeypatch.setattr("socket.if_nameindex", lambda: list(enumerate(nics)))
    machine.wait_for_addresses(progress.config, progress)
    assert cause in progress.read()["hint"]
