"""Show the plain user-data of an example in a page, and what plain members do not support."""

import re
from pathlib import Path

from imagegen.specification.first_boot import NEEDS_PROGRAM
from tests.documents.rendered import documents

_PEM = re.compile(r"-----BEGIN .*?-----END [^\n]*", re.DOTALL)
_SCRIPT = re.compile(r"(/seed.sh\n    content: \|\n)(?: {6}.*\n|\n)+")
_BOOTCMD = re.compile(r"(?m)^bootcmd:.*\n(?:  .*\n)*")
_SHOWN = re.compile(r"(?<=```yaml\n)#cloud-config\n.*?(?=```)", re.DOTALL)
_SETTINGS = re.compile(r"(?<=are an error with `plain`: ).*")


def show_user_data() -> str:
    """Return the plain user-data of the example's first member, without keys and seed.sh."""
    text = _PEM.sub("...", documents("icc-etcd-plain").user_data)
    return _SCRIPT.sub(r"\1      ...\n", text)


def insert_user_data(page: Path) -> str:
    """Return a page with the present user-data, and the settings that plain members lack."""
    user_data = show_user_data()
    settings = ", ".join(f"`{setting}`" for setting in NEEDS_PROGRAM)
    text = _SHOWN.sub(lambda _: user_data, page.read_text(encoding="utf-8"))
    return _SETTINGS.sub(f"{settings}.", text)


def insert_bootcmd(page: Path) -> str:
    """Return a page with the present `bootcmd` of a guarded member."""
    [bootcmd] = _BOOTCMD.findall(documents("icc-etcd").user_data)
    return _BOOTCMD.sub(lambda _: bootcmd, page.read_text(encoding="utf-8"))
