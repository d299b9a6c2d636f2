"""A company that issues whatever `pki.imports` of a spec names."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.real_etcd.brought import CLIENT, SERVER, BroughtCa


class Company:
    def __init__(self, folder: Path, spec: dict[str, Any]) -> None:
        self._folder, self._spec = folder, spec
        self._cas = {}
        for setting, name in self._list_ca_files():
            (folder / name).parent.mkdir(exist_ok=True)
            self._cas[setting] = BroughtCa(folder, name)
        self.issue_leaves()

    @property
    def imports(self) -> dict[str, Any]:
        return self._spec.get("pki", {}).get("imports", {})

    def _list_ca_files(self) -> Iterator[tuple[str, str]]:
        for setting in ("ca", "peer_ca"):
            file = self.imports.get(f"{setting}_certificate")
            if file := file or self.imports.get(setting, {}).get("certificate"):
                yield setting, file.removesuffix(".pem")

    def issue_leaves(self) -> None:
        """Issue the members' certificates and imagegen's own, with new keys."""
        members = self._spec["members"]
        if files := self.imports.get("shared"):
            self._issue("ca", files, members)
        for member in members:
            for role, files in self.imports.get("members", {}).get(member["name"], {}).items():
                self._issue("peer_ca" if role == "peer" else "ca", files, [member])
        if files := self.imports.get("client"):
            name = files["certificate"].removesuffix(".pem")
            self._cas["ca"].issue(name, usages=[CLIENT], common_name="client")

    def _issue(self, ca: str, files: dict[str, str], members: list[dict[str, Any]]) -> None:
        self._cas[ca].issue(
            files["certificate"].removesuffix(".pem"),
            usages=(SERVER, CLIENT),
            names=["localhost", *(member["name"] for member in members)],
            addresses=["127.0.0.1", "::1", *(member["address"] for member in members)],
            common_name=self._spec["cluster"],
        )

    def hand_over_keys(self) -> None:
        """Name each CA with its key, instead of only its certificate."""
        for setting, name in list(self._list_ca_files()):
            self.imports.pop(f"{setting}_certificate", None)
            self.imports[setting] = {"certificate": f"{name}.pem", "key": f"{name}-key.pem"}

    def replace_cas(self) -> Iterator[int]:
        """Change the files for each step of "Replace your own CA", and yield its number.

        Each new CA has the name of the old one.
        """
        files, texts = dict(self._list_ca_files()), {}
        for setting, name in files.items():
            self._cas[setting] = BroughtCa(self._folder, f"next-{setting}", subject=name)
            old, new = (self._folder / f"{file}.pem" for file in (name, f"next-{setting}"))
            texts[old] = old.read_text(), new.read_text()
        for file, (old, new) in texts.items():
            file.write_text(old + new)
        yield 1
        for file, (old, new) in texts.items():
            file.write_text(new + old)
        for setting, name in files.items():
            shutil.copy(self._folder / f"next-{setting}-key.pem", self._folder / f"{name}-key.pem")
        self.issue_leaves()
        yield 2
        for file, (_, new) in texts.items():
            file.write_text(new)
        yield 3
