"""Check that the scripts and commands in user-data can run.

cloud-init recognizes a script by its type, or by ``#!`` after any white space. It then passes the
file to the kernel, which requires ``#!`` in the first two bytes.
"""

import re
from collections.abc import Mapping
from typing import Any

from imagegen.inspection.seed import mime_parts
from imagegen.inspection.seed.findings import Findings
from imagegen.inspection.seed.limited_yaml import LimitError, get_items
from imagegen.specification.cloud_config.commands import find_command_fault


def check_scripts(content: bytes, findings: Findings) -> None:
    """Report the parts of user-data or vendor-data that are scripts, but cannot be started."""
    try:
        kind, parts = mime_parts.split_parts(content)
    except LimitError, mime_parts.CloudInitStageError:
        return  # UserDataReader reports these
    is_numbered = kind in (mime_parts.MULTI_PART, mime_parts.ARCHIVE)
    for number, part in enumerate(parts, start=1):
        if part.kind not in (*mime_parts.SCRIPTS, mime_parts.BOOT_HOOK):
            continue
        try:
            text = part.content if isinstance(part.content, str) else part.content.decode()
        except UnicodeDecodeError:
            continue  # UserDataReader reports this too
        if part.kind == mime_parts.BOOT_HOOK:
            text = text.removeprefix("#cloud-boothook").lstrip()
        if text.strip() and (fault := explain_first_line(text)):
            place = findings.at(f"{findings.name}[{number}]") if is_numbered else findings
            place.add_error(f"{fault[0]}: cloud-init cannot run this script", fault[1])


def explain_first_line(script: str) -> tuple[str, str] | None:
    """Return why the kernel cannot start a script, and a hint."""
    if re.match(r"#![ \t]*[^\s/]*/", script):
        return None
    if script.startswith("#!"):
        return "#! is not followed by the path of a program", "write a full path, as in #!/bin/sh"
    if script.startswith("\ufeff"):
        return "the file starts with a byte order mark", "save it as UTF-8 without one"
    if script.lstrip().startswith("#!"):
        hint = "remove the spaces and empty lines before #!; in Terraform, use a <<-EOT heredoc"
        return "#! is not at the very start of the file", hint
    return "the first line does not begin with #!", "make #!/bin/sh the very first line"


def check_commands(config: Mapping[Any, Any], findings: Findings) -> None:
    """Report commands of a cloud-config that the shell cannot parse."""
    for key in ("bootcmd", "runcmd"):
        if fault := find_command_fault(get_items(config.get(key))):
            findings.add_warning(f"{key}[{fault.entry}]: {fault.what}", fault.hint)
