"""List the files on the operator's machine that a spec names."""

from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from pathlib import Path

from imagegen.base.paths import is_file, list_matching
from imagegen.specification.model import Spec


def list_local_files(spec: Spec, folder: Path) -> list[str]:
    """Return the path of each file as the spec has it: absolute, or relative to ``folder``."""
    names: list[str | None] = [text for _, text in _list_texts(spec.pki.imports)]
    names += spec.user_data_files
    names += (file.file for file in spec.install.bundled_files)
    if backup := spec.backup:
        names += backup.password_file, backup.environment_file, backup.ca_file, backup.ssh_key_file
    if spec.templates:
        paths = filter(is_file, list_matching(folder / spec.templates, "[!.]*"))
        names += (f"{spec.templates}/{path.name}" for path in paths)
    return list(dict.fromkeys(filter(None, names)))


def list_secret_files(spec: Spec) -> list[str]:
    """Return the files that have private keys, passwords or credentials."""
    names = [text for setting, text in _list_texts(spec.pki.imports) if setting.endswith("key")]
    if backup := spec.backup:
        names += filter(None, (backup.password_file, backup.environment_file, backup.ssh_key_file))
    return names


def list_ca_keys(spec: Spec) -> list[str]:
    """Return the files that have the keys of imported CAs."""
    imports = spec.pki.imports
    authorities = (imports.ca, imports.peer_ca) if imports else ()
    return list(dict.fromkeys(ca.key for ca in authorities if ca and ca.key))


def _list_texts(value: object, name: str = "") -> Iterator[tuple[str, str]]:
    """Yield the name and the text of every setting in a section and its subsections."""
    if isinstance(value, str):
        yield name, value
    elif isinstance(value, Mapping):
        for item in value.values():
            yield from _list_texts(item)
    elif is_dataclass(value):
        for setting in fields(value):
            yield from _list_texts(getattr(value, setting.name), setting.name)
