"""The passphrase of CA keys: given in advance, or typed when a key is first needed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeAlias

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


Passphrase: TypeAlias = bytes | PassphrasePrompt | None


def list_candidates(passphrase: Passphrase) -> Iterator[bytes]:
    """Yield the passphrases to try for an encrypted key."""
    if isinstance(passphrase, PassphrasePrompt):
        yield from passphrase.list_candidates()
    elif passphrase is not None:
        yield passphrase


def get_given(passphrase: Passphrase) -> bytes | None:
    """Return a passphrase that was given in advance. A typed one may be another cluster's."""
    return None if isinstance(passphrase, PassphrasePrompt) else passphrase


def get_known(passphrase: Passphrase) -> bytes | None:
    """Return the passphrase that was given, or that was typed for the last key. Do not ask."""
    return passphrase.answer if isinstance(passphrase, PassphrasePrompt) else passphrase
