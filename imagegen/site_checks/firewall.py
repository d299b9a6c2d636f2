"""Compare the firewall of a site's cloud-config with the spec.

ufw's parser judges if it understands all commands, and otherwise a search for words does. The image
may have further rules, so most warnings are uncertain.
"""

import re
from collections.abc import Iterator, Sequence

from imagegen.base.problems import Problem, create_uncertain_warning, create_warning
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.site_config import list_commands, list_file_paths, list_texts
from imagegen.site_checks.source_addresses import predict_sources
from imagegen.site_checks.ufw import (
    Effect,
    Exit,
    FirewallCommand,
    Opening,
    RejectedRule,
    mentions_firewall,
    read_commands,
)
from imagegen.specification.model import Spec
from imagegen.specification.setting_types import Address

_BY_HAND = "On members that have booted, also run that ufw command by hand"
_SEE_MANUAL = "see `imagegen docs network firewalls-in-the-image`"
#: A program that the image or a download provides, and not the distribution.
_OWN_PROGRAM = re.compile(
    r"(?m)(?:^|[;&|]|\b(?:sudo|sh|bash))[ \t]*((?:/usr/local|/opt|/root|/srv|/home|\.)/[\w./-]+)"
    r"|\|[ \t]*(?:sudo )?(?:ba)?sh\b|\bansible-(?:pull|playbook)\b"
)
_FIREWALL = re.compile(
    r"\bufw( --force| -f)? enable|(-P|--policy) INPUT DROP|:INPUT DROP|hook input.*\s*policy drop"
    r"|\bsystemctl (enable|start)( --now)? firewalld|\bfirewall-cmd "
)
#: The package alone starts firewalld, unless a command turns it off.
_INSTALLS_FIREWALLD = re.compile(
    r"\b(apt|apt-get|dnf|yum) [\w =.-]*\binstall [\w =.-]*\bfirewalld\b"
)
_STOPS_FIREWALLD = re.compile(r"\bsystemctl (--now )?(disable|mask)[\w .-]* firewalld\b")
#: Rules of a firewall that may admit the members without naming a port.
_BROAD_RULE = re.compile(
    r"(?m)ufw (default allow( incoming)?|allow (in on|from) \S+( to any)?)( comment .*)? *$"
    r"|zone=trusted|etcd-server|(-s|saddr) \S+ (-j ACCEPT|accept)"
)
#: What limits such a rule to other ports, to other protocols or to this machine.
_NARROW_RULE = re.compile(r"\b[ds]ports?\b|\b(icmp|icmpv6|udp)\b|(-s|saddr) (127\.|::1\b)")
#: The parts of rules that name the TCP ports of incoming connections, and nftables' sets.
_INCOMING_PORTS = re.compile(
    r"(?:\b(?:tcp|th) dport|\bdefine \w+ *=|\belements *=) *(?:\{[^{}]*\}|\S+)"
    r"|-[AI] (?!OUTPUT|FORWARD)[^;&\n]{0,200}?-p tcp[^;&\n]{0,200}?--dports? \S+"
    r"|[\d:,-]{3,99}/tcp|<port [^<>]*tcp[^<>]*>|\bufw allow (?!out)[^;&\n]{0,200}"
)
_PORT_RANGE = re.compile(r"(?<![\w.:-])(?<!sport )(\d{1,5})(?:-|:| - )(\d{1,5})(?![\w.:-])")


def check_firewall(cluster: Cluster) -> Iterator[Problem]:
    """Warn about rules that ufw rejects, and about ports or members that the rules leave out."""
    spec = cluster.spec
    # A script is also part of the command that starts it. Its first place is reported.
    places: dict[FirewallCommand, str] = {}
    for setting, text in list_texts(spec):
        for command in read_commands(text):
            places.setdefault(command, f"extra_user_data.{setting}")
    for command, where in places.items():
        if isinstance(command, RejectedRule):
            message = f"ufw will reject this rule, because {command.fault}"
            yield create_uncertain_warning(where, message, f"{command.hint}. {_BY_HAND}")
    has_other_rules = Effect.UNKNOWN in places or any(map(mentions_firewall, list_file_paths(spec)))
    if Effect.ENABLES not in places or has_other_rules or _runs_unknown_programs(spec):
        yield from _search_for_closed_ports(spec)
        return
    openings = [command for command in places if isinstance(command, Opening)]
    yield from _check_ports(spec, openings, places[Effect.ENABLES])
    for opening, message, hint in (*_check_peers(cluster, openings), *_check_ssh(spec, openings)):
        yield create_uncertain_warning(places[opening], message, f"{hint}. {_BY_HAND}")
    if where := places.get(Effect.DENIES_OUTGOING, ""):
        exits = [command.opening for command in places if isinstance(command, Exit)]
        yield from _check_exits(cluster, exits, where)


def _search_for_closed_ports(spec: Spec) -> list[Problem]:
    """Warn if a firewall is enabled, and no text has etcd's ports or a rule for all ports."""
    if not (where := next(_find_enabled_firewall(spec), "")):
        return []
    text = "\n".join(text for _, text in list_texts(spec))
    rules = (rule for rule in re.split(r"[;\n]|&&|\|\|| #.*", text) if _BROAD_RULE.search(rule))
    if any(not _NARROW_RULE.search(rule) for rule in rules):
        return []
    if _names_port(text, spec.etcd.peer_port) and _names_port(text, spec.etcd.client_port):
        return []
    message = "enables a firewall without etcd's ports, so members and clients cannot connect"
    hint = f"open TCP ports {spec.etcd.client_port} and {spec.etcd.peer_port}: {_SEE_MANUAL}"
    return [create_warning(where, message, hint)]


def _find_enabled_firewall(spec: Spec) -> Iterator[str]:
    """Yield the settings that enable a firewall."""
    texts = {f"extra_user_data.{setting}": text for setting, text in list_texts(spec)}
    yield from (where for where, text in texts.items() if _FIREWALL.search(text))
    if any(map(_STOPS_FIREWALLD.search, texts.values())):
        return
    yield from (where for where, text in texts.items() if _INSTALLS_FIREWALLD.search(text))
    packages = {
        "extra_user_data.packages": spec.extra_user_data.get("packages"),
        "install.extra_packages": spec.install.extra_packages,
    }
    for where, names in packages.items():
        if re.search(r"(?<![\w-])firewalld(?![\w-])", str(names)):
            yield where


def _names_port(text: str, port: int) -> bool:
    """Tell whether a text has a port, or a range with it."""
    ranges = _PORT_RANGE.findall("\n".join(_INCOMING_PORTS.findall(text)))
    is_in_range = any(int(first) <= port <= int(last) for first, last in ranges)
    return is_in_range or bool(re.search(rf"\b{port}\b", text))


def _check_ports(spec: Spec, openings: Sequence[Opening], where: str) -> list[Problem]:
    """Report etcd's ports that no rule opens. That is a warning only if the words also show it."""
    ports = [spec.etcd.client_port]
    if len(spec.members) > 1:
        ports.append(spec.etcd.peer_port)
    closed = [port for port in ports if not any(rule.has_port(port) for rule in openings)]
    if not closed:
        return []
    numbers = " or ".join(map(str, closed))
    message = f"enables ufw, but no rule opens TCP port {numbers}, so etcd is not reachable there"
    warning = create_uncertain_warning(where, message, f"add a rule: {_SEE_MANUAL}. {_BY_HAND}")
    return _search_for_closed_ports(spec) or [warning]


def _check_exits(cluster: Cluster, exits: Sequence[Opening], where: str) -> Iterator[Problem]:
    """Report members to which the others cannot connect, because outgoing traffic is denied."""
    etcd = cluster.spec.etcd
    rules = [rule for rule in exits if rule.has_port(etcd.peer_port)]
    blocked = [
        member.name
        for member in cluster.members
        if not any(rule.admits(member.peer_address) for rule in rules)
    ]
    if blocked and len(cluster.members) > 1:
        message = f"denies outgoing connections, so members cannot reach {', '.join(blocked)}"
        rule = f"ufw allow out proto tcp to NETWORK port {etcd.client_port},{etcd.peer_port}"
        yield create_uncertain_warning(
            where, message, f"add `{rule}`, with the members' network. {_BY_HAND}"
        )


def _runs_unknown_programs(spec: Spec) -> bool:
    """Tell whether first boot runs code that imagegen has not read, and that may add rules."""
    commands = "\n".join((*list_commands(spec, "bootcmd"), *list_commands(spec)))
    programs = {*_OWN_PROGRAM.findall(commands)}
    return spec.has_unread_files or bool(programs - {*list_file_paths(spec)})


def _check_peers(
    cluster: Cluster, openings: Sequence[Opening]
) -> Iterator[tuple[Opening, str, str]]:
    etcd = cluster.spec.etcd
    rules = [opening for opening in openings if opening.has_port(etcd.peer_port)]
    if not rules or len(cluster.members) == 1:
        return
    blocked = {}
    for member in cluster.members:
        for sources in _list_possible_sources(cluster, member):
            if not any(rule.admits(source) for rule in rules for source in sources):
                blocked[sources[0]] = member.name
    if blocked:
        names = ", ".join(f"{name} ({address})" for address, name in blocked.items())
        message = f"does not open port {etcd.peer_port} for {names}, so members cannot connect"
        hint = (
            "allow each of these addresses, or their network, as in `ufw allow proto tcp from"
            f" {next(iter(blocked))} to any port {etcd.client_port},{etcd.peer_port}`"
        )
        yield rules[0], message, hint


def _list_possible_sources(cluster: Cluster, member: Member) -> Iterator[Sequence[Address]]:
    """Yield, for each peer, the addresses from which it may see this member connect."""
    usual = [member.peer_address]
    if member.listens_everywhere:  # NAT may or may not apply between two members
        usual.append(member.plan.address)
    predicted = predict_sources(cluster, member)
    for peer in cluster.members:
        if peer.name != member.name:
            yield predicted.get(peer.name) or usual


def _check_ssh(spec: Spec, openings: Sequence[Opening]) -> Iterator[tuple[Opening, str, str]]:
    port = spec.ssh.port
    # Another address may forward `ssh.port` to port 22.
    if not port or any(member.ssh_address for member in spec.members):
        return
    rules = [opening for opening in openings if opening.has_port(22)]
    if rules and not any(opening.has_port(port) for opening in openings):
        message = f"opens port 22, but ssh.port is {port}, so --ssh cannot log in"
        yield rules[0], message, f"add `ufw allow {port}/tcp`"
