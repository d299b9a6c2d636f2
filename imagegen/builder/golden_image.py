"""Files to build a golden image: the Packer files, and the seed that the build machine boots with.

The seed is the same for all members. It has a user and an SSH key that are valid only during the
build. The image does not contain any member's documents before it boots as that member.
"""

import secrets
from pathlib import Path

import yaml
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from imagegen.base.package_files import export_files, find_shipped_directory
from imagegen.base.paths import list_tree

#: The user that Packer logs in as. The Packer files use and remove it.
BUILD_USER = "packer"

#: The file of the private SSH key in the seed of a build.
BUILD_KEY = "id_ed25519"


def write_build_seed(directory: Path) -> list[Path]:
    """Write user-data, meta-data and a temporary SSH key, and return their paths.

    The key is ed25519, because OpenSSH since 8.8 rejects the SHA-1 signatures that old
    Packer versions create with RSA keys (hashicorp/packer#10074).
    """
    key = Ed25519PrivateKey.generate()
    public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    user_data = {
        "users": [
            {
                "name": BUILD_USER,
                "shell": "/bin/bash",
                "sudo": "ALL=(ALL) NOPASSWD:ALL",
                "lock_passwd": True,
                "ssh_authorized_keys": [f"{public} imagegen-build"],
            }
        ],
        # Package updates are left to the member's own first boot.
        "package_update": False,
        "package_upgrade": False,
    }
    meta_data = {
        # A random instance-id, so that cloud-init runs again in a later build of the same disk.
        "instance-id": f"imagegen-build-{secrets.token_hex(8)}",
        "local-hostname": "imagegen-build",
    }
    files = {
        "user-data": f"#cloud-config\n{yaml.safe_dump(user_data, sort_keys=False)}".encode(),
        "meta-data": yaml.safe_dump(meta_data, sort_keys=False).encode(),
        BUILD_KEY: private,
    }
    return export_files(files, directory, private=True)


def export_packer_files(directory: Path) -> list[Path]:
    """Copy the shipped Packer files into ``directory``, and return their paths."""
    source = find_shipped_directory("packer")
    # Selected by suffix, because builds in a checkout leave keys and images in this folder.
    files = {
        str(path.relative_to(source)): path.read_bytes()
        for path in list_tree(source)
        if path.suffix in (".hcl", ".sh", ".py", ".service", ".md")
    }
    return export_files(files, directory)
