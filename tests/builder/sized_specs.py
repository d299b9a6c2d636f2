"""Specs of different sizes, and their build."""

import base64
import random
import struct
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from tests.helpers.command import Run

EMBED = ("--secrets", "embed", "--allow-secrets-over-network")


def make_noise(size: int) -> str:
    return base64.b64encode(random.Random(1).randbytes(size)).decode()


def pad(size: int) -> str:
    """Return a setting that adds about this many bytes to compressed user-data."""
    return f"extra_user_data: {{write_files: [{{path: /a, content: {make_noise(size)}}}]}}\n"


def make_rsa_ssh_key(bits: int, seed: int = 1) -> str:
    """Return a line with the format and the size of a public key."""
    modulus = b"\0\xff" + random.Random(seed).randbytes(bits // 8 - 2) + b"\1"
    fields = (b"ssh-rsa", b"\1\0\1", modulus)
    key = b"".join(struct.pack("!I", len(field)) + field for field in fields)
    return f"ssh-rsa {base64.b64encode(key).decode()}"


def make_spec(members: int, ssh_key: str) -> str:
    entries = (f"{{name: demo-{n}, address: 10.240.0.1{n}}}" for n in range(1, members + 1))
    return (
        f"cluster: demo\ndistribution: debian-13\nmembers: [{', '.join(entries)}]\n"
        f"ssh_authorized_keys: [{ssh_key} ops@example]\n"
    )


def make_ssh_key(key) -> str:
    return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


SSH_KEY = make_ssh_key(ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32)))
SSH_PRIVATE_KEY = (
    ed25519.Ed25519PrivateKey.generate()
    .private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    .decode()
)
SMALL = make_spec(3, SSH_KEY)
BACKUP = "backup: {repository: 's3:https://s3.example.org/etcd', password_file: password}\n"
LARGE = (
    make_spec(5, make_ssh_key(rsa.generate_private_key(65537, 3072)))
    + BACKUP
    + "renewal: {url: 'https://certs.example.org/demo/'}\n"
    + "data_disk: {device: /dev/disk/by-id/virtio-etcd-data}\n"
)


def build(folder: Path, spec: str, *flags: str) -> Run:
    (folder / "password").write_text("correct horse\n")
    (folder / "password").chmod(0o600)
    (folder / "c.yaml").write_text(spec)
    return Run("build", "c.yaml", *flags, cwd=folder)
