"""packer/scripts/wait-for-cloud-init.sh: a build has exactly one seed."""

import os

import pytest

from tests.packer.images import run_script


@pytest.mark.parametrize(("devices", "status"), [("/dev/sr0", 0), ("/dev/sr0 /dev/sr1", 1)])
def test_the_cloud_init_drive_of_a_template_is_refused(tmp_path, devices, status):
    for name, script in (("cloud-init", "exit 2"), ("blkid", f"printf '%s\\n' {devices}")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    done = run_script("wait-for-cloud-init.sh", PATH=f"{tmp_path}:{os.environ['PATH']}")
    assert done.returncode == status
    assert (devices in done.stderr) is bool(status)
