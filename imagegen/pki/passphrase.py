"""The passphrase of CA keys: given in advance, or typed when a key is first needed."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import field

from imagegen.base.files import decode_text
from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen

#: How often the operator may type a passphrase for one key.
ATTEMPTS = 3


class PassphrasePrompt:
    """Asks for the passphrase, and remembers the answer. ``ask`` returns None if it cannot ask."""

    def __init__(self, ask: Callable[[str], bytes | None]) -> None:
        self._ask = ask
        self.answer: bytes | None = None

    def list_candidates(self) -> Iterator[bytes]:
        """Yield the last answer, then new ones, until the caller has found the right one."""
        if self.answer:
            yield self.answer
        question = prompt = "Passphrase of the CA key"
        for _ in range(ATTEMPTS):
            self.answer = self._ask(prompt)
            if not self.answer:
                return
            yield self.answer
            prompt = f"That passphrase is incorrect. {question}"
        self.answer = None


@frozen
class SecretFile:
    """The content of a file with a password or a passphrase."""

    data: bytes = field(repr=False)
    where: str

    def __post_init__(self) -> None:
        if not self.data.rstrip(b"\r\n"):
            self.decode()  # reports the empty file

    @property
    def is_text(self) -> bool:
        """Tell whether the file can be decoded."""
        with suppress(ImagegenError):
            decode_text(self.data, self.where)
            return True
        return False

    def decode(self) -> bytes:
        """Return the secret as its owner would type it."""
        if secret := decode_text(self.data, self.where).rstrip("\n"):
            return secret.encode()
        hint = "put the password or passphrase in this file"
        raise ImagegenError("is empty", where=self.where, hint=hint)

    def list_candidates(self) -> list[bytes]:
        """Return the text, and also the file's own bytes, with which a key may be encrypted."""
        candidates = [self.data.rstrip(b"\r\n")]
        with suppress(ImagegenError):
            candidates.insert(0, self.decode())
        return list(dict.fromkeys(candidates))


type GivenPassphrase = bytes | SecretFile | None
type Passphrase = GivenPassphrase | PassphrasePrompt


def list_candidates(passphrase: Passphrase) -> Iterator[bytes]:
    """Yield the passphrases to try for an encrypted key."""
    if isinstance(passphrase, PassphrasePrompt | SecretFile):
        yield from passphrase.list_candidates()
    elif passphrase is not None:
        yield passphrase


def get_given(passphrase: Passphrase) -> GivenPassphrase:
    """Return a passphrase that was given in advance. A typed one may be another cluster's."""
    return None if isinstance(passphrase, PassphrasePrompt) else passphrase


def get_known(passphrase: Passphrase) -> GivenPassphrase:
    """Return the passphrase that was given, or that was typed for the last key. Do not ask."""
    return passphrase.answer if isinstance(passphrase, PassphrasePrompt) else passphrase
