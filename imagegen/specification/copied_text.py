"""Explain why copied or exported text is not a valid spec.

Web pages, chats and word processors replace spaces, dashes and quotes with characters that look the
same, but that YAML reads as text. Others add a Markdown fence or save another format.
"""

import re
import unicodedata
from itertools import islice
from shlex import quote
from typing import NamedTuple

import yaml

from imagegen.base.yaml import LOADER, is_nested_too_deeply

#: Characters that look like those of YAML's syntax, and what to write instead.
_LOOKALIKES = {
    **dict.fromkeys("\u201c\u201d\u201e\uff02", '"'),
    **dict.fromkeys("\u2018\u2019\u201a\uff07", "'"),
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2022\u2212", "-"),
    "\uff1a": ": ",
    "\uff0c": ", ",
}
#: Characters that YAML forbids.
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")
#: The beginning of a certificate or key in PEM, also in base64 as in a kubeconfig.
PEM_TEXT = "-----BEGIN |LS0tLS1CRUdJTi"
#: How other languages begin a comment.
FOREIGN_COMMENT = r"(?://|;|/\*|<!--|--(?=\s)|REM(?=\s))"
COMMENT_HINT = "start each comment line with #"
_COMMENT_LINES = rf"(?m)^[ \t]*(?:/\*(?s:.*?)\*/|<!--(?s:.*?)-->|{FOREIGN_COMMENT}.*)"
_SEARCHED = 16 * 1024
_COMMENTS = r"([ \t]*(#.*)?\n)*"
_START = "create a spec with `imagegen init`, and list your machines under `members`"
#: Other formats: a pattern that recognizes the text, the name of the format, and a hint.
_FORMATS = (
    (
        r'(?m)^(-----BEGIN |PuTTY-User-Key-File)|\A\s*\{[^{}]*"(request|lease)_id":',
        "a file with a certificate or key",
        "to use this file, reference it under `pki.imports` in your spec",
    ),
    (
        r"\A\s*<[!?a-zA-Z]",
        "an HTML or XML document",
        "download the raw file, not the web page that displays it",
    ),
    (
        rf"\A{_COMMENTS}(\[+[\w.-]+\]+\s*)?[a-z][\w-]* *= *([\"'\[{{]|true|false|\d+\s)",
        "TOML",
        "convert it to JSON, which imagegen also accepts: python3 -c 'import json, sys, tomllib; "
        "print(json.dumps(tomllib.load(sys.stdin.buffer)))' < {source} > cluster.json",
    ),
    (rf"\A{_COMMENTS}\[[\w:. -]+\]\s*\n", "an INI file, such as an Ansible inventory", _START),
    (
        rf"\A{_COMMENTS}(export )?[A-Z][A-Z_]+=",
        "a list of environment variables",
        "create a spec with `imagegen init`, and copy the ETCD_* variables into `etcd.settings`",
    ),
    (r"\A#cloud-config", "a member's user-data", "use `imagegen inspect` to check it"),
    (r"\A> ", "text quoted by a mail program", "delete the > before each line"),
    (r"\A(diff --git |\+[a-z#])", "a diff", "delete the + before each line"),
    (
        r"\A\s*1[:|.)]?\s.*\n\s*2[:|.)]?\s",
        "text with line numbers",
        "delete the line numbers, or copy the text again without them",
    ),
    (r"\A[^\s{]*\$ \w", "text from a terminal", "delete the lines with prompts and commands"),
    (r"\A\s*\{[%#]", "a Jinja template", "render the template, and use the result"),
    (r"(?m)^(<{7}|>{7}) ", "a file with merge conflicts", "resolve them with git"),
    (r"\Aversion https://git-lfs", "a Git LFS pointer", "run: git lfs pull"),
    (
        r"\A\$ANSIBLE_VAULT;",
        "encrypted by Ansible",
        "decrypt it: ansible-vault view {source} > cluster.yaml",
    ),
    (r"(?m)^sops:$", "encrypted by SOPS", "decrypt it: sops --decrypt {source} > cluster.yaml"),
    (r"\A\{\\rtf", "a word processor document", "save it as plain text"),
    (r'(?m)"terraform_version":|^(resource|module|variable|terraform) .*\{$', "Terraform", _START),
    (r"(?m)^apiVersion:", "a Kubernetes manifest", _START),
    (r"(?m)^(data-dir|initial-cluster):", "etcd's own configuration file", _START),
    (
        rf"\A{_COMMENTS}[\w-]+:\s*\n +hosts:|(?m:^all:|^ +ansible_host:)",
        "an Ansible inventory",
        _START,
    ),
    (r"(?m)^services:", "a Compose file", _START),
)


class TextFault(NamedTuple):
    """A fault in a text, with its line and column counted from 0."""

    line: int
    column: int
    what: str
    hint: str


def trim(text: str) -> str:
    """Return text without spaces, line breaks and invisible characters at its ends."""
    visible = [index for index, character in enumerate(text) if _replace(character).strip()]
    return text[visible[0] : visible[-1] + 1] if visible else ""


def _replace(character: str) -> str:
    """Return what to write instead of a character: a space, nothing, or YAML's own character."""
    if character.isascii():
        return character
    if character.isspace():
        return " "
    invisible = unicodedata.category(character) == "Cf"
    return "" if invisible else _LOOKALIKES.get(character, character)


def replace_lookalikes(text: str) -> str:
    """Return a text with normal spaces, quotes and dashes, and without invisible characters."""
    return "".join(map(_replace, text))


def find_lookalike(text: str, line: int = 0) -> TextFault | None:
    """Return the first character that only resembles a space, quote or dash, or is invisible."""
    for column, character in enumerate(text):
        if (replacement := _replace(character)) != character:
            name = unicodedata.name(character, "an invisible character").lower()
            message = f"contains U+{ord(character):04X} ({name}), which YAML reads as text"
            plain = f"a plain `{replacement}`" if replacement.strip() else "a normal space"
            hint = f"replace it with {plain}"
            return TextFault(line, column, message, hint if replacement else "delete it")
    return None


def explain_copied_text(text: str, line: int, source: str) -> TextFault | None:
    """Return why a text is not a spec, if its format or a copied character is the reason.

    YAML could not be read on ``line``, counted from 0, or the cause is on an earlier line. Pass -1
    if the text is valid YAML.
    """
    if fault := _find_comment(text, line):
        return fault
    for pattern, name, hint in _FORMATS:
        if re.search(pattern, text):
            return TextFault(0, 0, f"is {name}, not a spec", hint.format(source=quote(source)))
    return find_copied_characters(text, line)


def find_copied_characters(text: str, line: int) -> TextFault | None:
    """Return the character or the code fence, up to ``line``, that keeps a text from being YAML."""
    if control := _CONTROL.search(text):
        before = text[: control.start()].split("\n")
        message = f"contains U+{ord(control[0]):04X}, a control character that YAML does not allow"
        return TextFault(len(before) - 1, len(before[-1]), message, "delete it")
    lines = text.splitlines()[: line + 1]
    for number, content in enumerate(lines):
        # An indented fence on an earlier line may be part of a text in extra_user_data.
        if (content.strip() if number == line else content).startswith(("```", "~~~")):
            message = (
                f"{content.strip()[:20]} is a Markdown code fence, which is not part of the YAML"
            )
            return TextFault(number, 0, message, "delete the fence lines before and after the YAML")
    if text.isascii() or not _is_mapping(replace_lookalikes(text)):
        return None
    for number, content in reversed([*enumerate(lines)]):
        if found := find_lookalike(re.split(r"(?:^|\s)#", content, maxsplit=1)[0], number):
            return found
    return None


def _find_comment(text: str, line: int) -> TextFault | None:
    """Return the last non-YAML comment up to a line, if the rest resembles a spec."""
    comments = list(islice(re.finditer(_COMMENT_LINES, text[:_SEARCHED]), 100))
    starts = [text.count("\n", 0, comment.start()) for comment in comments]
    earlier = [start for start in starts if start <= line]
    if not earlier or not re.search(r"""(?m)^[ {]*"?(cluster|members)"?:""", text):
        return None
    # In a block of text, such lines are not the reason. The first line cannot be in one.
    rest = re.sub(_COMMENT_LINES, "", text[:_SEARCHED]) + text[_SEARCHED:]
    if earlier[0] > 0 and not _is_mapping(rest):
        return None
    number = 0 if earlier[0] == 0 else earlier[-1]
    return TextFault(number, 0, "YAML does not support this kind of comment", COMMENT_HINT)


def _is_mapping(text: str) -> bool:
    if is_nested_too_deeply(text):
        return False
    try:
        return isinstance(yaml.compose(text, Loader=LOADER), yaml.MappingNode)
    except yaml.YAMLError, ValueError:
        return False
