"""Read an example as its user has it."""

import re
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from tests.builder.sized_specs import make_ssh_key


def read_example(path: Path) -> str:
    """Return an example with a new SSH key for each placeholder."""
    return re.sub(
        r"\w+_SSH_KEY", lambda _: make_ssh_key(Ed25519PrivateKey.generate()), path.read_text()
    )
