"""Support users who have changed a program or a script that imagegen 0.2.0 exported.

If `--templates` has such a file, members get the programs in `frozen/`, with the user's files on
top, and nothing from `imagegen.on_member`.
"""

from __future__ import annotations

import ast
import base64
import re
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from functools import cache

from imagegen._version import __version__
from imagegen.base.problems import ImagegenError
from imagegen.documents.contents import Sources
from imagegen.documents.shorten import shorten
from imagegen.documents.templates import Templates, read_shipped
from imagegen.media.encodings import Encoding, encode_document
from imagegen.specification.secrets import Secrets

FIRSTBOOT = "firstboot.py"
#: A setting that the first-boot program reads from its configuration.
_SETTING = re.compile(r"""\bconfig\[["'](\w+)["']\]""")
#: Code of the first-boot program that only some members get.
_PART = re.compile(r"^ *# part (\w+)\b.*\n((?s:.*?))^ *# end of part \1\n", re.MULTILINE)
_FOR_TYPES = re.compile(r"^if TYPE_CHECKING:\n(?:(?: +.*)?\n)+", re.MULTILINE)
#: Names that programs import from each other, each with the name that it had in 0.2.0.
_OLD_NAMES = {
    "ask_member.py": {"check_quorum": "quorum"},
    "etcd_log.py": {
        "find_marked_members": "marked_as_removed",
        "find_unreadable": "unfit",
        "list_snapshots": "snapshots",
    },
    "etcd_unit.py": {
        "Etcd.get_cluster_version": "Etcd.agreed_version",
        "Etcd.get_data_minor": "Etcd.minor_of_data",
        "Etcd.get_state": "Etcd.state",
        "Etcd.has_snapshot_setting": "Etcd.is_saving_at_once",
        "Etcd.read_link": "Etcd.leads_to",
        "Etcd.remove_snapshot_setting": "Etcd.forget_setting",
        "Etcd.select_package": "Etcd.lead_to_package",
        "Etcd.select_release": "Etcd.lead_to",
        "Etcd.snapshot_each_write": "Etcd.saving_at_once",
        "Etcd.wait_until_healthy": "Etcd.watch",
    },
    "firstboot.py": {
        "activate_release": "switch",
        "create_client_tls": "tls_client",
        "get_alarm": "alarm_at",
        "get_etcd_version": "version_of_etcd",
        "get_last_line": "last_line",
        "install_files": "bring",
        "list_wal_files": "log_files",
        "parse_version": "version",
        "run_systemctl": "systemctl",
        "show_unit": "show",
        "write_file": "write_whole",
    },
}
_REMOVE = "remove this file from your templates: imagegen now supplies this program itself"
_DEFINITION = re.compile(r"^(?:def |class )?(\w+)(?=\(|:| =)", re.MULTILINE)
_ATTRIBUTE = re.compile(r"\b(?:def |self\.|Etcd\.)(\w+)")
_IMPORT = re.compile(r"^from (\w+) import (?:\(([^)]+)\)|(.+))", re.MULTILINE)


def render_old_firstboot(sources: Sources, optional: frozenset[str]) -> str:
    """Return the first-boot program with the parts that correspond to these optional modules."""
    source, cluster = sources.templates.text(FIRSTBOOT), sources.cluster
    if sources.is_running:
        return prepare_firstboot(source)
    install = cluster.spec.install
    copies = optional & {"release", "snapshot"}
    others = {
        "second": len(cluster.others(sources.member)) == 1,
        "copies": copies,
        "packages": install.apt_packages or install.pinned_packages or cluster.spec.backup,
        "discs": copies or sources.secrets == Secrets.SPLIT,
        "backup": cluster.spec.backup,
        "tokens": cluster.spec.authentication,
    }
    return prepare_firstboot(source, optional.union(name for name in others if others[name]))


@cache
def prepare_firstboot(source: str, parts: frozenset[str] | None = None) -> str:
    """Return the shortened program with only the given parts, or with all parts if None."""
    _check_syntax(source)
    _check_settings(source)
    text = source
    for _ in range(2):  # a part can contain another part
        text = _PART.sub(lambda part: part[2] if parts is None or part[1] in parts else "", text)
    first_line, _, rest = text.partition("\n")
    with suppress(SyntaxError, ValueError):  # the program then keeps its comments
        rest = shorten(_FOR_TYPES.sub("", rest))
    return f"{first_line}\n# imagegen {__version__}; with comments: {FIRSTBOOT}\n{rest}"


def _check_syntax(source: str) -> None:
    try:
        ast.parse(source)
    except (SyntaxError, ValueError) as error:
        line = getattr(error, "lineno", None)
        where = f"{FIRSTBOOT}:{line}" if line else FIRSTBOOT
        raise ImagegenError(f"is not valid Python: {error}", where=where, hint=_REMOVE) from None


def _check_settings(source: str) -> None:
    """Reject a program of imagegen 0.1.0, because it reads settings that no longer exist."""
    if unknown := set(_SETTING.findall(source)) - set(_SETTING.findall(read_shipped(FIRSTBOOT))):
        names = ", ".join(sorted(unknown))
        message = f"reads settings that this version of imagegen does not write: {names}"
        raise ImagegenError(message, where=FIRSTBOOT, hint=_REMOVE)


def load_script_programs(templates: Templates, names: Iterable[str]) -> tuple[str, dict[str, str]]:
    """Return the compressed first-boot program, and the other programs by name."""
    programs = {name: templates.text(name) for name in (FIRSTBOOT, *names)}
    if replaced := {name for name, text in programs.items() if text != read_shipped(name)}:
        programs = {name: text + _define_other_names(name, text) for name, text in programs.items()}
        for name in programs:
            _check_imports(name, programs, replaced)
    packed = encode_document(prepare_firstboot(programs.pop(FIRSTBOOT)).encode(), Encoding.GZIP)
    return base64.encodebytes(packed).decode(), programs


def _define_other_names(name: str, text: str) -> str:
    """Return code that defines old names in a new program, and new names in an old program."""
    defined = {*_DEFINITION.findall(text), *_ATTRIBUTE.findall(text)}
    lines = []
    for pair in _OLD_NAMES.get(name, {}).items():
        present = [item for item in pair if item.rpartition(".")[2] in defined]
        if len(present) == 1:
            [missing] = set(pair) - set(present)
            lines.append(f"{missing} = {present[0]}\n")
    return "".join(lines)


def _check_imports(name: str, programs: Mapping[str, str], replaced: Container[str]) -> None:
    """Check that other programs define what this program uses. Report the user's own file."""
    for module, *imported in _IMPORT.findall(programs[name]):
        source = f"{module}.py"
        if source not in programs:
            continue
        text = programs[source]
        names, defined = set(re.findall(r"\w+", " ".join(imported))), _DEFINITION.findall(text)
        if "Etcd" in names:  # all programs call their instance of this class `etcd`
            names.update(re.findall(r"\betcd\.(\w+)", programs[name]))
            defined += _ATTRIBUTE.findall(text)
        if missing := names.difference(defined):
            raise ImagegenError(
                f"{name} uses {', '.join(sorted(missing))} from {source}, which lacks it",
                where=source if source in replaced else name,
                hint=_REMOVE,
            )
