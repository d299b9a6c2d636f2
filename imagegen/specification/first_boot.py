"""How members install and start etcd: with imagegen's first-boot program, or without it."""

from collections.abc import Mapping
from enum import StrEnum


class FirstBoot(StrEnum):
    """The ways to install and start etcd on a member."""

    #: With imagegen's program, which checks each step and repeats it if necessary.
    GUARDED = "guarded"
    #: With ordinary cloud-config only.
    PLAIN = "plain"


#: Features that need the first-boot program, and what the program does for them. A feature is a
#: setting of the spec, with or without a value, or an option of the command line.
NEEDS_PROGRAM: Mapping[str, str] = {
    "secrets: split": "copies the private keys from the key disk",
    "secrets: external": "waits for the private keys",
    "after_boot: scrub": "deletes leftover copies of the private keys once the member is healthy",
    "bootstrap_until": "checks this deadline before etcd starts",
    "backup": "installs restic, and starts backups only after etcd has started",
    "renewal": "delays fetching certificates until etcd is allowed to start",
    "data_disk": (
        "formats the disk only if it is blank, and keeps etcd from starting without the disk"
    ),
    "install.mode: bundle": "finds the bundled files on the seed",
    "install.minimum_version": "checks the installed version before starting etcd",
    "--from-snapshot": "restores the snapshot, unless the cluster already has data",
    "imagegen lab": "reports the state of each machine on its console",
    "target vsphere": "deletes the private keys from guestinfo once the member is healthy",
}
GUARDED_HINT = "set first_boot to guarded"
#: The hint about missing features without the first-boot program; see docs/concepts.md.
PLAIN_LIMITS = (
    "with `plain`, members do not retry a failed installation or report progress. Private keys"
    " must be in user-data. If a member loses its data, only etcd's own check prevents it from"
    " starting with an empty disk"
)
