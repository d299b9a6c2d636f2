"""Read the ufw commands in a shell script, as the parser of ufw 0.36 does."""

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from enum import Enum, auto
from ipaddress import IPv4Address, ip_network

from imagegen.base.values import frozen
from imagegen.specification.setting_types import Address, Network

_ANY_FIREWALL = re.compile(
    r"(?<![^\W_])(ufw|ip6?tables|nft(ables)?|netfilter|firewall(d|-cmd))(?![^\W_])"
)
#: Data in a script. By chance, it may have any short word between two slashes.
_BASE64 = re.compile(r"[A-Za-z0-9+/]{60,}")
#: shlex needs quadratic time for a long word, and no rule is as long as this.
_LONGEST_LINE = 10_000
_REDIRECTION = re.compile(r"(?<=\s)[12&]?>>? *(&[12]|/dev/null|/var/log/[\w./-]+)")
_UFW = re.compile(r"(sudo )?((/\w+)*/)?((ba)?sh -c )?ufw( --force| -f)? ")
#: Commands that mention ufw, but do not open a port.
_HARMLESS = re.compile(
    r"(sudo )?(\w+=\w+ )*(apt|apt-get|dnf|systemctl (enable|start|restart))( [\w.=:-]+)* ufw\b.*"
)
#: Arguments of ufw that do not open a port for other machines.
_OPENS_NOTHING = re.compile(
    r"(reload|reset|status|show|version|logging|route|delete|deny|reject"
    r"|(allow|limit) (in|out) on lo|default (deny|reject|allow routed))( .*)?"
)
_ALLOW = re.compile(
    r"(allow|limit)( (?P<direction>in|out)(?P<interface> on \S+)?)?( log| log-all)?"
    r"( (?P<rest>.+))?"
)
_NUMERIC_PORTS = re.compile(r"[0-9]{1,5}(:[0-9]{1,5})?(,[0-9]{1,5}(:[0-9]{1,5})?)*")
_SERVICES = {
    "any": "1:65535",
    "ssh": "22",
    "OpenSSH": "22",
    "domain": "53",
    "DNS": "53",
    "http": "80",
    "ntp": "123",
    "https": "443",
}
_CLAUSES = ("proto", "from", "to", "port", "app")

_ONE_ADDRESS = "write one IP address or network in each rule; ufw does not accept names or lists"
_PORT_LIST = "write a rule such as `ufw allow proto tcp from NETWORK to any port 2379,2380`"


@frozen
class Opening:
    """A rule that admits TCP connections. An interface or a destination may limit it further."""

    ports: tuple[range, ...]
    #: None stands for all addresses.
    source: Network | None

    def has_port(self, port: int) -> bool:
        """Tell whether the rule is for this port."""
        return any(port in ports for ports in self.ports)

    def admits(self, address: Address) -> bool:
        """Tell whether the rule is for connections from this address."""
        return self.source is None or address in self.source


@frozen
class Exit:
    """A rule that lets TCP connections out."""

    #: Its source is the other machine, to which this one connects.
    opening: Opening


#: This also stands for an outgoing rule that the parser does not understand.
_ANY_EXIT = Exit(opening=Opening(ports=(range(1, 65536),), source=None))


@frozen
class RejectedRule:
    """A rule that ufw does not add."""

    fault: str
    hint: str


class Effect(Enum):
    """What another command does to the firewall."""

    ENABLES = auto()
    DENIES_OUTGOING = auto()
    OPENS_NOTHING = auto()
    UNKNOWN = auto()


type FirewallCommand = Opening | Exit | RejectedRule | Effect


class _RuleError(Exception):
    """ufw rejects a rule. The arguments are the fault and a hint."""


def mentions_firewall(text: str) -> bool:
    """Tell whether a command or a path has the name of a firewall."""
    return bool(_ANY_FIREWALL.search(text))


def read_commands(script: str) -> Iterator[FirewallCommand]:
    """Yield the meaning of each command that mentions a firewall."""
    lines = _BASE64.sub("DATA", script.replace("\\\n", "")).splitlines()
    for line in filter(mentions_firewall, lines):
        try:
            commands = _split_commands(line)
        except ValueError:
            yield Effect.UNKNOWN
            continue
        for words in commands:
            if mentions_firewall(" ".join(words)):
                yield _read_command(words)


def _split_commands(line: str) -> list[list[str]]:
    """Return the words of each command on a line, or raise ValueError."""
    if len(line) > _LONGEST_LINE:
        raise ValueError("the line is too long")
    lexer = shlex.shlex(_REDIRECTION.sub("", line), posix=True, punctuation_chars=";&|")
    lexer.whitespace_split = True
    commands: list[list[str]] = [[]]
    for word in lexer:
        if word in (";", "&&", "||", "|"):
            commands.append([])
        else:
            commands[-1].append(word)
    return commands


def _read_command(words: Sequence[str]) -> FirewallCommand:
    text = " ".join(words)
    start = _UFW.match(text)
    if not start:
        return Effect.OPENS_NOTHING if _HARMLESS.fullmatch(text) else Effect.UNKNOWN
    # A command in list form has lost the quotes around its comment.
    rule, _, comment = text[start.end() :].partition(" comment ")
    rule = re.sub(r"^(rule )?(insert [0-9]+ |prepend )?", "", rule)
    if rule == "enable":
        return Effect.ENABLES
    if policy := re.fullmatch(r"default (allow|deny|reject) outgoing", rule):
        return _ANY_EXIT if policy[1] == "allow" else Effect.DENIES_OUTGOING
    if _OPENS_NOTHING.fullmatch(rule):
        return Effect.OPENS_NOTHING
    match = _ALLOW.fullmatch(rule)
    if not match:
        return Effect.UNKNOWN
    may_continue = words[-1] != comment and set(comment.split()) & set(_CLAUSES)
    command: FirewallCommand = Effect.UNKNOWN
    if not (may_continue or re.search(r"[$`<>()&]|\{\{", rule)):
        try:
            command = _read_rule(match, comment)
        except _RuleError as error:
            return RejectedRule(fault=error.args[0], hint=error.args[1])
    if match["direction"] != "out" or command is Effect.OPENS_NOTHING:
        return command
    return Exit(opening=command) if isinstance(command, Opening) else _ANY_EXIT


def _read_rule(rule: re.Match[str], comment: str) -> FirewallCommand:
    """Read a match of `_ALLOW`."""
    words = (rule["rest"] or "").split()
    if "'" in comment:
        raise _RuleError("its comment contains an apostrophe", "remove the apostrophe")
    if words and words[0][0].isdigit() and (rule["interface"] or {*words} & {*_CLAUSES}):
        raise _RuleError("it has an interface or an address, but not `to any port`", _PORT_LIST)
    if len(words) == 1 and words[0] not in _CLAUSES:
        ports, _, protocol = words[0].partition("/")
        return _create_opening(ports, protocol or "any", None)
    clauses = _group_clauses(words)
    if clauses is None:
        return Effect.UNKNOWN
    if any(map(_has_irregular_mask, clauses.values())):
        return Effect.UNKNOWN
    source = _read_network(clauses.get("from", "any"), "source")
    destination = _read_network(clauses.get("to", "any"), "destination")
    if "from port" in clauses:
        return Effect.UNKNOWN
    other = destination if rule["direction"] == "out" else source
    return _create_opening(clauses.get("to port", "any"), clauses.get("proto", "any"), other)


def _group_clauses(words: Sequence[str]) -> dict[str, str] | None:
    """Return the text after each keyword. A port belongs to the `from` or `to` before it."""
    clauses: dict[str, list[str]] = {}
    key = side = ""
    for word in words:
        if word in _CLAUSES:
            side = word if word in ("from", "to") else side
            key = f"{side} port" if word in ("port", "app") else word
            if key in clauses or key == " port":
                return None
            clauses[key] = []
        elif key:
            clauses[key].append(word)
        else:
            return None
    return {key: " ".join(values) for key, values in clauses.items()}


def _has_irregular_mask(text: str) -> bool:
    """Tell whether an address has a netmask that is not a prefix, which ufw accepts."""
    try:
        mask = f"{int(IPv4Address(text.partition('/')[2])):032b}"
    except ValueError:
        return False
    return "01" in mask


def _read_network(text: str, role: str) -> Network | None:
    if text.lower() == "any":
        return None
    if "%" not in text:  # only Python accepts a zone
        with suppress(ValueError):
            return ip_network(text, strict=False)
    raise _RuleError(f"its {role} {text[:80]!r} is not an IP address or a network", _ONE_ADDRESS)


def _create_opening(ports: str, protocol: str, source: Network | None) -> FirewallCommand:
    numbers = _SERVICES.get(ports, ports)
    if not re.fullmatch(r"[0-9][0-9,: -]*(/tcp|/udp)?", numbers):
        return Effect.UNKNOWN  # the image defines the names of services and applications
    ranges = _read_ports(numbers)
    if protocol == "any" and re.search("[,:]", ports):
        hint = "add `proto tcp` before `from`, or `/tcp` in a rule that has only ports"
        raise _RuleError("it has several ports, but does not name a protocol", hint)
    if protocol in ("any", "tcp"):
        return Opening(ports=ranges, source=source)
    return Effect.OPENS_NOTHING if protocol == "udp" else Effect.UNKNOWN


def _read_ports(text: str) -> tuple[range, ...]:
    if _NUMERIC_PORTS.fullmatch(text):
        ends = (part.split(":") for part in text.split(","))
        ranges = tuple(range(int(pair[0]), int(pair[-1]) + 1) for pair in ends)
        if all(ports and ports[0] >= 1 and ports[-1] <= 65535 for ports in ranges):
            return ranges
    raise _RuleError(f"{text[:80]!r} is not a port or a list of ports", _PORT_LIST)
