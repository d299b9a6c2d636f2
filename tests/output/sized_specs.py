"""Specs of different sizes, and their build."""

from __future__ import annotations

import base64
import random
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.helpers.command import Run


def make_noise(size: int) -> str:
    return base64.b64encode(random.Random(1).randbytes(size)).decode()


def make_spec(members: int, ssh_key: str) -> str:
    entries = (f"{{name: demo-{n}, address: 10.240.0.1{n}}}" for n in range(1, members + 1))
    return (
        f"cluster: demo\ndistribution: debian-13\nmembers: [{', '.join(entries)}]\n"
        f"ssh_authorized_keys: [{ssh_key} ops@example]\n"
    )


def make_ssh_key(key) -> str:
    return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


SMALL = make_spec(3, make_ssh_key(ed25519.Ed25519PrivateKey.generate()))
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
