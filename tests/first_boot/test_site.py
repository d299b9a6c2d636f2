"""First boot lets the site's own cloud-config prepare the machine."""

import json
from unittest.mock import Mock

import pytest

from imagegen.documents import guest
from imagegen.on_member.firstboot import cloud_init
from imagegen.on_member.firstboot.scrub import scrub
from tests.harness.loopback.members import Member, run_until, write
from tests.harness.waiting import eventually
from tests.helpers.guest_root import GuestRoot


def test_etcd_is_installed_after_cloud_init_even_if_that_has_failed(alone: Member, job):
    alone.configure(site_seconds=900)
    alone.run()
    eventually(lambda: alone.result.get("step") == "site")
    assert not alone.gate.exists()
    write(
        alone.root / "run/cloud-init/result.json", json.dumps({"v1": {"errors": ["scripts_user"]}})
    )
    job.write_text("")
    eventually(alone.gate.exists)
    assert "scripts_user" in alone.console


@pytest.mark.parametrize(("seconds", "file"), [(0, "/other"), (900, guest.SITE_READY)])
def test_a_command_that_waits_for_etcd_does_not_block_it(alone: Member, job, seconds, file):
    alone.configure(site_seconds=seconds)
    write(alone.root / file.lstrip("/"), "")
    run_until(alone, "start")
    assert alone.gate.exists()


def test_nothing_is_written_below_a_missing_mount(alone: Member):
    alone.configure(mounts=[str(alone.data)])
    alone.stand_in("mountpoint", f"test -e {alone.root}/mounted")
    alone.stand_in("mount", f"test -e {alone.root}/disk && : >{alone.root}/mounted")
    alone.run()
    eventually(lambda: f"mount {alone.data}" in alone.calls)
    assert (alone.result["step"], alone.data.exists()) == ("mounts", False)
    write(alone.root / "disk", "")
    eventually(alone.gate.exists)


def test_etcd_does_not_bootstrap_in_another_directory(alone: Member, monkeypatch):
    monkeypatch.setenv("ETCD_DATA_DIR", f"{alone.data}/default")
    assert alone.start_check() == 255
    assert "ETCD_DATA_DIR" in alone.result["reason"]


def test_errors_from_before_a_reboot_are_recorded(alone: Member):
    lines = (
        "[WARNING]: Failed in an earlier attempt",
        "[DEBUG]: Running module bootcmd (<module 'a'>) with frequency always",
        f"[DEBUG]: Writing to {guest.CONFIG} - wb",
        "[WARNING]: Failed during filesystem operation\nStderr: not for every user",
        "[WARNING]: Running module scripts-user (<module 'b'>) failed",
        "[DEBUG]: Running module bootcmd (<module 'a'>) with frequency always",
    )
    write(alone.root / "log", "\n".join(lines))
    alone.configure(site_seconds=900, site_log="/log")
    run_until(alone, "start")
    assert alone.result["site_errors"] == [
        "cloud-init failed: Failed during filesystem operation",
        "cloud-init failed: Running module scripts-user failed",
    ]


@pytest.mark.parametrize(
    ("path", "text", "is_busy"),
    [
        ("/proc/7/comm", "cloud-init", True),
        ("/proc/7/comm", "sshd", False),
        ("/run/systemd/shutdown/scheduled", "MODE=reboot", True),
        ("/run/jobs", "1 shutdown.target start waiting", True),
    ],
)
def test_a_reboot_on_its_way_counts_as_work_of_the_site(path, text, is_busy, tmp_path):
    root = GuestRoot(tmp_path)
    root.add_program("systemctl", "cat /run/jobs")
    root.write(path, f"{text}\n")
    assert (root.run(cloud_init.IS_SITE_BUSY).returncode == 0) is is_busy


def test_the_scrub_does_not_wait_for_ever(tmp_path, monkeypatch):
    monkeypatch.setattr(cloud_init, "run_program", lambda *_: (0, "cloud-final.service"))
    minutes = iter(range(0, 3600, 60))
    monkeypatch.setattr(cloud_init, "time", Mock(monotonic=lambda: next(minutes)))
    copy = tmp_path / "var/lib/cloud/instance/user-data.txt"
    write(copy, "")
    scrub({"root": str(tmp_path)}, Mock())
    assert not copy.exists()
