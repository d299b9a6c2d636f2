"""Read the documents of a seed, and check meta-data and network-config.

cloud-init's NoCloud datasource reads these two itself.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from imagegen.inspection.seed.findings import Findings, SeedOutcome, sanitize_text
from imagegen.inspection.seed.limited_yaml import (
    InvalidYamlError,
    LimitError,
    YamlDocument,
    parse_untrusted_yaml,
)
from imagegen.inspection.seed.placeholders import check_placeholders
from imagegen.specification.copied_text import find_lookalike, replace_lookalikes
from imagegen.specification.network_config.document_faults import ALL
from imagegen.specification.network_config.validate import (
    describes_network,
    find_faults,
    rate_faults,
)
from imagegen.specification.network_renderers import Renderer

_DOCUMENT_LIMIT = 4 * 1024 * 1024
#: Misspelled keys of meta-data, each with the correct one.
_MISSPELT = {
    "instance_id": "instance-id",
    "local_hostname": "local-hostname",
    "hostname": "local-hostname",
    "public_keys": "public-keys",
    "ssh_authorized_keys": "public-keys",
}
_SOURCES = ("http://", "https://", "ftp://", "ftps://", "/", "file://")


def read_meta_data(files: Mapping[str, bytes], findings: Findings) -> Mapping[Any, Any]:
    """Read and check meta-data. If it is missing or not readable, return an empty mapping."""
    findings = findings.at("meta-data")
    document = _read_mapping(files, "cloud-init ignores it", findings)
    values: Mapping[Any, Any] = document.value
    if "meta-data" in files and values.get("instance-id") in (None, ""):
        message = (
            "no instance-id: cloud-init uses the default ID `nocloud`, and ignores later seeds "
            "that also lack an ID"
        )
        hint = "add an instance-id, and change it for each new installation"
        findings.add_warning(message, hint)
    for add, key, what, hint in _check_meta_data(values, findings):
        add(what, hint, document.find_mark(key))
    check_placeholders(document, findings)
    return values


def _check_meta_data(
    values: Mapping[Any, Any], findings: Findings
) -> Iterator[tuple[Callable[..., None], str, str, str]]:
    """Yield each problem of meta-data as a reporting function, a key, a message and a hint."""
    warn, reject = findings.add_warning, findings.add_seed_error
    for key, correct in _MISSPELT.items():
        if key in values:
            yield warn, key, f"cloud-init ignores {key}", f"rename it to {correct}"
    if "network" in values:
        message = "NoCloud ignores this key; only the VMware datasource reads it in meta-data"
        yield warn, "network", f"network: {message}", "move it to network-config"
    if values.get("dsmode") not in (None, "net", "local", "disabled"):
        yield warn, "dsmode", "unknown dsmode: cloud-init uses net", "remove dsmode"
    for key in ("local-hostname", "region"):
        # cloud-init ignores empty and false values.
        if values.get(key) and not isinstance(values[key], str):
            yield reject, key, f"{key} is not text", f'quote it: {key}: "..."'
    zone = values.get("availability-zone", values.get("availability_zone"))
    if not zone and not isinstance(values.get("placement", {}), dict):
        yield reject, "placement", "placement is not a mapping", "remove it"
    if values.get("dsmode") == "disabled":
        yield reject, "dsmode", "dsmode is disabled", "remove it"
    source = values.get("seedfrom")
    add_unknown = partial(findings.add_unknown, seed=True)
    if isinstance(source, str) and source.startswith(_SOURCES):
        message = (
            "seedfrom is set: cloud-init reads user-data and vendor-data from"
            f" {sanitize_text(source)}, and ignores this seed if it cannot read them"
        )
        yield add_unknown, "seedfrom", message, "remove seedfrom to use the documents on this seed"
    elif "seedfrom" in values:
        message = "seedfrom is neither a URL nor an absolute path"
        yield reject, "seedfrom", message, "remove it"
    if "network-interfaces" in values:
        message = (
            "network-interfaces is deprecated and was not checked; cloud-init fails if it is"
            " invalid"
        )
        yield add_unknown, "network-interfaces", message, "use network-config"


def read_network_config(files: Mapping[str, bytes], findings: Findings) -> dict[str, SeedOutcome]:
    """Check network-config. Return the outcome for each renderer, if it describes a network."""
    findings = findings.at("network-config")
    document = _read_mapping(files, "cloud-init falls back to DHCP", findings)
    check_placeholders(document, findings)
    if not describes_network(document.value):
        return {}
    faults = find_faults(document.value)
    for fault, severity in rate_faults(faults):
        findings.add(severity, fault.what, fault.hint, document.find_mark(*fault.path))
    outcomes = {renderer.value: SeedOutcome.USED for renderer in Renderer if renderer in ALL}
    for fault in sorted(faults, key=lambda fault: not fault.is_uncertain):
        outcome = SeedOutcome.UNKNOWN if fault.is_uncertain else SeedOutcome.DROPPED
        outcomes |= {renderer.value: outcome for renderer in fault.renderers}
    return outcomes


def _read_mapping(files: Mapping[str, bytes], effect: str, findings: Findings) -> YamlDocument:
    """Read meta-data or network-config. If it is not readable, return an empty document.

    cloud-init's datasource reads these documents, and ignores the whole seed after an unexpected
    error.
    """
    content = files.get(findings.name)
    if not content:
        return YamlDocument({})
    check_line_ends(content, findings)
    if content.startswith(b"\xef\xbb\xbf"):
        findings.add_warning("begins with a byte order mark", "save it as UTF-8 without one")
    text = decode_document(content, findings, expected=False)
    if text is None:
        return YamlDocument({})
    return parse_document_mapping(text, effect, findings, expected=False) or YamlDocument({})


def decode_document(
    content: str | bytes, findings: Findings, *, expected: bool = True
) -> str | None:
    """Decode a document. If it is too large or not text, report that and return None.

    ``expected`` tells whether cloud-init handles all errors for this document.
    """
    if len(content) > _DOCUMENT_LIMIT:
        message = f"not checked: it is larger than {_DOCUMENT_LIMIT >> 20} MiB"
        findings.add_unknown(
            message, "download large files at boot instead of embedding them in the seed"
        )
        return None
    try:
        # Text from a MIME part may contain escaped bytes that were not UTF-8.
        return (content.encode() if isinstance(content, str) else content).decode()
    except UnicodeError:
        if expected:
            findings.add_error("not UTF-8 text: cloud-init cannot use it", "save it as UTF-8")
        else:
            findings.add_seed_error("not UTF-8 text", "save it as UTF-8")
        return None


def check_line_ends(content: bytes, findings: Findings) -> None:
    """Warn of CR LF line ends, which cloud-init accepts but imagegen never writes."""
    start = content[:4096]
    if b"\r\n" in start and b"\0" not in start:  # a NUL byte shows that this is not text
        findings.add_warning(
            "has CR LF line endings, probably added by an editor or git",
            "save it with LF line endings; in git, mark the file as `-text` in .gitattributes",
        )


def _find_copied_character(text: str) -> str:
    """Return a hint if characters copied from a web page keep a text from being a mapping."""
    with suppress(InvalidYamlError, LimitError):
        if isinstance(parse_untrusted_yaml(replace_lookalikes(text)).value, dict):
            for number, line in enumerate(text.splitlines()):
                if fault := find_lookalike(line, number):
                    return f"line {number + 1} {fault.what}: {fault.hint}"
    return ""


def parse_document_mapping(
    text: str, effect: str, findings: Findings, *, expected: bool = True
) -> YamlDocument | None:
    """Parse a document. Report duplicate keys, or why it is not readable."""
    try:
        document = parse_untrusted_yaml(text)
    except InvalidYamlError as error:
        if error.escapes and not expected:
            findings.add_seed_error(
                "not valid YAML", "quote the value that starts with a YAML tag (!)", error.mark
            )
            return None
        fault, mark = "not valid YAML", error.mark
        hint = "look for a tab, wrong indentation or a missing quote"
    except LimitError as error:
        findings.add_unknown(f"not checked: {error}", "simplify it")
        return None
    else:
        if isinstance(document.value, dict):
            for first, second in document.duplicates:
                message = f"duplicate key, first on line {first.line + 1}"
                effect = "cloud-init silently uses the last one"
                findings.add_warning(f"{message}; {effect}", "remove one of them", second)
            return document
        fault, mark = "not a mapping", document.find_mark()
        hint = "use `key: value` pairs at the top level"
    findings.add_error(f"{fault}: {effect}", _find_copied_character(text) or hint, mark)
    return None
