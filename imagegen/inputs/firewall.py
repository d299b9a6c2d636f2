"""Compare the ufw rules of a site's cloud-config with the spec.

The image may have further rules, so each finding is only a doubt.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from imagegen.base.problems import Problem, create_doubt
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.site_config import list_commands, list_file_paths, list_texts
from imagegen.inputs.source_addresses import predict_sources
from imagegen.inputs.ufw import (
    Effect,
    FirewallCommand,
    Opening,
    RejectedRule,
    mentions_firewall,
    read_commands,
)
from imagegen.specification.model import Spec
from imagegen.specification.setting_types import Address

_BY_HAND = "On members that have booted, also run that ufw command by hand"
#: A program that the image or a download provides, and not the distribution.
_OWN_PROGRAM = re.compile(
    r"(?m)(?:^|[;&|]|\b(?:sudo|sh|bash))[ \t]*((?:/usr/local|/opt|/root|/srv|/home|\.)/[\w./-]+)"
    r"|\|[ \t]*(?:sudo )?(?:ba)?sh\b|\bansible-(?:pull|playbook)\b"
)


def check_firewall(cluster: Cluster) -> Iterator[Problem]:
    """Warn about rules that ufw rejects, and about members or SSH that the rules leave out."""
    spec = cluster.spec
    # A script is also part of the command that starts it. Its first place is reported.
    places: dict[FirewallCommand, str] = {}
    for setting, text in list_texts(spec):
        for command in read_commands(text):
            places.setdefault(command, f"extra_user_data.{setting}")
    for command, where in places.items():
        if isinstance(command, RejectedRule):
            message = f"ufw will reject this rule, because {command.fault}"
            yield create_doubt(where, message, f"{command.hint}. {_BY_HAND}")
    has_other_rules = Effect.UNKNOWN in places or any(map(mentions_firewall, list_file_paths(spec)))
    if Effect.ENABLES not in places or has_other_rules or _runs_unknown_programs(spec):
        return
    openings = [command for command in places if isinstance(command, Opening)]
    for opening, message, hint in (*_check_peers(cluster, openings), *_check_ssh(spec, openings)):
        yield create_doubt(places[opening], message, f"{hint}. {_BY_HAND}")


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
