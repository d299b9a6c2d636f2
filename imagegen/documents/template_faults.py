"""Warn about known faults in files that a user has exported from imagegen 0.2.0."""

from __future__ import annotations

import re
from collections.abc import Iterator

from imagegen._version import __version__
from imagegen.base.problems import Problem, create_warning
from imagegen.documents.templates import OLD_PROGRAMS, Templates

_AS_ROOT = "lets other local users on a member run code as root"
_WITHOUT_ISOLATION = r"\A#!\S*python3\s*$"
_SCRIPT = (r"\bpython3 (?!-[EI]\b)", _AS_ROOT, "start Python as `python3 -E -s`")
#: For each file: what shows a fault, its effect, and the correction.
_FAULTS = {
    "firstboot.py": (_WITHOUT_ISOLATION, _AS_ROOT, "add ` -I` to its first line"),
    "backup.py": (
        r"imagegen_backup\.new|" + _WITHOUT_ISOLATION,
        "lets other local users on a member overwrite any file as root through a symlink attack",
        "remove this file from your templates",
    ),
    "renew.py": (
        r"imagegen_renewal\.new|" + _WITHOUT_ISOLATION,
        "lets other local users on a member overwrite any file as root through a symlink attack",
        "remove this file from your templates",
    ),
    "apply.sh.j2": _SCRIPT,
    "upgrade.sh.j2": _SCRIPT,
    "imagegen-backup.service.j2": (
        r"^ExecStopPost=\+(?!\S*python3 -I )",
        "lets Python, running as root, load code from the backup user's home directory",
        "write `ExecStopPost=+/usr/bin/python3 -I ` before the program",
    ),
    "imagegen-renewal.service.j2": (
        r"^After=.*\betcd\.service",
        "with this template, a member that starts with expired certificates never renews them",
        "remove etcd.service from the After= line",
    ),
}


def find_template_faults(templates: Templates) -> Iterator[Problem]:
    """Yield a warning for each of the user's files that has a known fault."""
    for name, text in templates.replacements.items():
        if name in _FAULTS and re.search(_FAULTS[name][0], text, re.MULTILINE):
            yield create_warning(name, *_FAULTS[name][1:])


def check_templates(templates: Templates) -> Iterator[Problem]:
    """Yield warnings about known faults, and about programs that keep members on an old version."""
    if names := [name for name in OLD_PROGRAMS if name in templates.replacements]:
        yield create_warning(
            ", ".join(names),
            "the programs that run on members are no longer templates. As long as you keep a"
            " changed one, members run the versions from imagegen 0.2.0, which no longer receive"
            " fixes",
            "remove these files from your templates; use extra_user_data for your own steps",
        )
    yield from find_template_faults(templates)


def get_program_version(templates: Templates) -> str:
    """Return the version of imagegen whose known faults the programs of these templates have."""
    return "0.2.0" if any(find_template_faults(templates)) else __version__
