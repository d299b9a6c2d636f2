"""First boot lets the site's own cloud-config prepare the machine."""

from __future__ import annotations

import json

import pytest

from imagegen.documents import guest
from tests.harness.loopback.members import Member, run_until, write
from tests.harness.waiting import eventually


@pytest.fixture
def job(alone: Member):
    """Return a file that is systemd's list of jobs, in which cloud-init is still running."""
    path, systemctl = alone.root / "jobs", alone.folder / "bin/systemctl"
    write(path, "1 cloud-final.service start running\n")
    systemctl.write_text(systemctl.read_text() + f'[ "$1" != list-jobs ] || grep . {path}\n')
    return path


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
