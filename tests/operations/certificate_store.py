"""A spec with its store, for tests of commands that change certificates."""

import json
from datetime import timedelta
from pathlib import Path
from typing import Any

from imagegen.builder.prepare import prepare
from imagegen.pki.model import Pki
from imagegen.session.load import LoadedSpec, load_spec
from imagegen.session.options import Options
from imagegen.store.store import Store
from tests.conftest import NOW

LATER = NOW + timedelta(days=1000)


LAB = "\npki: {layout: lab}\n"


class BuiltStore:
    """An operator's directory with a built cluster."""

    def __init__(self, folder: Path, text: str) -> None:
        self.folder = folder
        self.spec = folder / "c.yaml"
        self.spec.write_text(text)
        self.store = Store(folder / "pki", "small")
        prepare(self.loaded, self.options(NOW))

    @property
    def loaded(self) -> LoadedSpec:
        return load_spec(self.spec, now=NOW)

    def options(self, now: Any = LATER, **others: Any) -> Options:
        return Options(now=now, pki=self.folder / "pki", output=self.folder / "out", **others)

    @property
    def pki(self) -> Pki:
        stored = self.store.load()
        assert stored
        return stored.pki

    def script(self, kind: str, member: str = "small-1") -> str:
        return (self.folder / "out/small" / kind / member / "apply.sh").read_text()

    def list_files(self, kind: str) -> list[dict[str, Any]]:
        """Return the files that the first member's script installs."""
        config = self.script(kind).partition("<<'END'\n")[2].partition("\nEND\n")[0]
        return list(json.loads(config)["files"])
