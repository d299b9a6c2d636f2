"""Define the file names in a cluster's output directory.

    out/icc-etcd/
        manifest.json
        members/NAME/    user-data and related documents, seed.iso, keys.iso or keys/, and a
                         folder for each target that has more than one file
        client/          files for the clients of the cluster
        monitoring/      files for Prometheus and Grafana
        bundle.iso, snapshot.iso
        renew/, rescue/, revoke/, rotate-ca/, upgrade/    scripts for running members

This module comes before the targets, because they write some of these files and mention others.
"""

MANIFEST = "manifest.json"
MEMBERS = "members"
CLIENT = "client"
MONITORING = "monitoring"
#: The folder with the Terraform module.
TERRAFORM = "terraform"


#: A member's seed as a disk image.
SEED = "seed.iso"
#: The folder to serve over HTTP, from which members download their documents.
SERVED = "nocloud-dir"
#: Names for a member's private keys outside of user-data: an ISO, or a folder of files.
INSTALL_SCRIPT = "existing/install.sh"
KEYS_DISC = "keys.iso"
KEYS = "keys"

#: An ISO for machines whose seed does not contain the bundle.
BUNDLE_DISC = "bundle.iso"
#: An ISO with the snapshot that a new cluster restores.
SNAPSHOT_DISC = "snapshot.iso"

APPLY = "apply"
RENEW = "renew"
RESCUE = "rescue"
RESTORE = "restore"
REVOKE = "revoke"
ROTATE_CA = "rotate-ca"
UPGRADE = "upgrade"
#: Folders with scripts for running members, which are written by other commands than a build.
ROLLOUTS = (APPLY, RENEW, RESCUE, RESTORE, REVOKE, ROTATE_CA, UPGRADE)
#: The script that the operator runs on a member, in a folder with the member's name.
SCRIPT = "apply.sh"


def get_member_folder(name: str) -> str:
    """Return a member's folder, relative to the cluster's output directory."""
    return f"{MEMBERS}/{name}"
