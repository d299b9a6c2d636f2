"""Ask cloud-init's own ds-identify what happens at a plain member's boot without its seed."""

import os
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.conftest import require_program
from tests.documents.rendered import documents
from tests.helpers.cloud_init import RELEASES, run_in

NOCLOUD = "DataSourceNoCloud: DataSourceNoCloud [seed=/dev/sr0][dsmode=net]\n"
CONFIG_DRIVE = "DataSourceConfigDrive: DataSourceConfigDrive [net,ver=2][source=/dev/vdb]\n"
#: What blkid reports about each kind of seed.
DISKS = {NOCLOUD: "cidata", CONFIG_DRIVE: "config-2"}


def boot_first(root: Path, datasource: str, image_file: str, listed: str) -> None:
    """Run the commands of user-data that concern cloud-init, below a root directory."""
    for path, text in {
        "var/lib/cloud/instance/datasource": datasource,
        f"etc/cloud/cloud.cfg.d/{image_file}": f"datasource_list: [{listed}, None]\n",
    }.items():
        (root / path).parent.mkdir(parents=True)
        (root / path).write_text(text)
    for command in yaml.safe_load(documents("icc-etcd-plain").user_data)["runcmd"]:
        if "/etc/cloud" in command:
            moved = command.replace("/etc/", f"{root}/etc/").replace("/var/", f"{root}/var/")
            subprocess.run(("sh", "-c", moved), check=True)


def is_cloud_init_on(version: str, root: Path, label: str) -> bool:
    """Tell whether cloud-init runs at a later boot, with a disk of this label."""
    package = Path(run_in(version, "import cloudinit; result = cloudinit.__file__")).parents[3]
    [program] = package.parent.glob("*/cloud-init/ds-identify")
    answers = {
        "blkid": f"printf 'DEVNAME=/dev/vdb\\nLABEL={label}\\nTYPE=iso9660\\n'",
        "systemd-detect-virt": "echo kvm",
    }
    for name, answer in answers.items():
        (root / name).write_text(f"#!/bin/sh\n{answer}\n")
        (root / name).chmod(0o755)
    for folder in ("proc", "run/cloud-init", "sys/class/dmi/id"):
        (root / folder).mkdir(parents=True, exist_ok=True)
    (root / "proc/cmdline").write_text("ro\n")
    environment = {"PATH_ROOT": str(root), "PATH": f"{root}:{os.environ['PATH']}"}
    done = subprocess.run(
        (require_program("sh"), program, "--force"),
        env=environment,
        capture_output=True,
        check=False,
    )
    assert done.returncode in (0, 1), done.stderr
    return done.returncode == 0


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
@pytest.mark.parametrize(
    ("datasource", "image_file", "listed"),
    [
        (NOCLOUD, "90_dpkg.cfg", "NoCloud"),
        (NOCLOUD, "99_nocloud.cfg", "NoCloud"),
        (CONFIG_DRIVE, "99-openstack.cfg", "ConfigDrive"),
    ],
    ids=["nocloud", "late-file", "config-drive"],
)
def test_cloud_init_stays_off_without_the_seed(version, datasource, image_file, listed, tmp_path):
    boot_first(tmp_path, datasource, image_file, listed)
    assert is_cloud_init_on(version, tmp_path, DISKS[datasource])
    assert not is_cloud_init_on(version, tmp_path, "other")


def test_the_datasource_of_a_cloud_stays(tmp_path):
    boot_first(tmp_path, "DataSourceEc2Local: DataSourceEc2Local\n", "90_dpkg.cfg", "Ec2")
    assert [path.name for path in tmp_path.glob("etc/cloud/cloud.cfg.d/*")] == ["90_dpkg.cfg"]
