"""Fixed RSA keys, because generating one takes seconds."""

from functools import cache
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key

_KEYS = Path(__file__).with_name("test-keys.pem")


@cache
def rsa_key(bits: int = 2048) -> rsa.RSAPrivateKey:
    """Return the test key of this size: 1024, 2048, 3072 or 4096 bits."""
    _, _, text = _KEYS.read_text().partition(f"RSA, {bits} bits:\n")
    # Validating a key is also slow.
    return load_pem_private_key(text.encode(), None, unsafe_skip_rsa_key_validation=True)
