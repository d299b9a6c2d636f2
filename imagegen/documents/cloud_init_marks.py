"""The files by which cloud-init remembers what it has done for the present instance-id."""

from __future__ import annotations

#: cloud-init skips each module that has an entry in this directory.
MARKS = "/var/lib/cloud/instance/sem"
#: Exists if all that cloud-init has written is on the disk.
SYNCED = "/var/lib/cloud/instance/synced"
MARK_SYNCED = f"sync; touch {SYNCED}"
#: Keeps a new run of cloud-init from changing files, packages and disks. These marks are
#: directories, so that another seed can tell them from cloud-init's own, and remove them.
SKIP_MODULES = f"""\
[ -f {MARKS}/config_write_files ] ||
  for module in write_files write_files_deferred disk_setup mounts runcmd \\
    package_update_upgrade_install power_state_change; do
    mkdir -p {MARKS}/config_$module;
  done"""


def render_cloud_init_dropin() -> str:
    """Return the setting that protects a running member, whichever version has built its seed.

    It has no effect if cloud-init finds its datasource only in the network stage.
    """
    command = " ".join(SKIP_MODULES.replace("\\", "").split()).replace("$", "$$")
    return (
        "# imagegen: if cloud-init runs again, it must not bring back the files of the seed.\n"
        f"[Service]\nExecStartPost=-/bin/sh -c '[ ! -d {MARKS} ] || {command}'\n"
    )
