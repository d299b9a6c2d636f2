"""Test imagegen.on_member.scripts.timers."""

from pathlib import Path

from imagegen.on_member.scripts import timers
from imagegen.on_member.scripts.timers import install_restic


def test_the_installation_of_restic_does_not_restart_etcd(tmp_path: Path, monkeypatch) -> None:
    """Ubuntu's needrestart would, after an update of a library that etcd uses."""
    apt = tmp_path / "apt-get"
    apt.write_text(f'#!/bin/sh\necho "$NEEDRESTART_SUSPEND" >>{tmp_path}/calls\n')
    apt.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("NEEDRESTART_SUSPEND", "")
    install_restic({"member": "a"})
    assert (tmp_path / "calls").read_text() == "1\n1\n"


def test_systemd_forgets_the_last_timer_when_it_is_removed(tmp_path: Path, monkeypatch) -> None:
    calls = []
    monkeypatch.setattr(timers, "run_systemctl", lambda *arguments: calls.append(arguments))
    (timer := tmp_path / "old.timer").touch()
    config = {"member": "a", "timers": [], "needs_restic": False, "obsolete": [str(timer)]}
    timers.update_timers(config)
    assert not timer.exists()
    assert calls == [("disable", "--now", "old.timer"), ("daemon-reload",)]
