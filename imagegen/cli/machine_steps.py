"""The steps for new machines on the targets' platforms: create them, and deliver and remove keys.

A step is a text whose commands are on lines of their own, so that they can be pasted.
"""

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from shlex import quote

from imagegen.builder.build import BuiltCluster
from imagegen.builder.deleted_seeds import list_deleted_seeds
from imagegen.builder.key_files import find_key_files
from imagegen.cli.build_report import select_content_changes
from imagegen.cli.hints import complete_commands
from imagegen.cluster.cluster import Member
from imagegen.cluster.hardware import assign_mac_addresses, size_machine
from imagegen.documents import guest
from imagegen.documents.network_config import compose_member_network, identifies_by_mac
from imagegen.documents.output_names import (
    BUNDLE_DISC,
    KEYS,
    KEYS_DISC,
    MEMBERS,
    SNAPSHOT_DISC,
    get_member_folder,
)
from imagegen.etcd.destructive_advice import REUSE_MACHINE
from imagegen.session.load import LoadedSpec
from imagegen.session.manifest import read_manifest
from imagegen.session.options import Options, resolve_secrets, resolve_targets
from imagegen.session.session import Session
from imagegen.specification.model import MemberSpec, Spec
from imagegen.specification.nics import find_own_addresses, is_network_config_disabled, uses_dhcp
from imagegen.specification.secrets import Secrets
from imagegen.store.record import ClusterRecord
from imagegen.targets.logins import suggest_ssh_user
from imagegen.targets.needs import Need, describe_needs
from imagegen.targets.target import (
    EXISTING,
    Addressing,
    KeysDisk,
    Target,
    choose_secrets_by_target,
    find_mac_address,
)

#: The beginning of a step's next line, and of a command in it.
LINE = "\n     "
COMMAND = "\n       "
#: A path in the instructions of a target, or a word that stands for a value of the member.
_PLACEHOLDER = re.compile(
    rf"\b(?:OUT/CLUSTER/|(?={MEMBERS}/NAME))(?P<path>[\w/.-]*\w)|\b(?:NAMES?|CLUSTER|ADDRESS)\b"
    r"|(?<==)MAC\b|_N\b"
)


class Build:
    """What the next steps need to know about one cluster's build."""

    def __init__(self, built: BuiltCluster, loaded: LoadedSpec, options: Options) -> None:
        self.built, self.spec_path, self.options = built, loaded.path, options
        self.name, self.spec = built.cluster.name, built.cluster.spec
        self.session = Session(loaded, replace(options, forget=()))
        self.store = self.session.store
        self.changes = select_content_changes(built.changes)
        self.written = (*self.changes.added, *self.changes.changed)
        #: The members whose seeds were built.
        self.members = options.members or tuple(member.name for member in built.cluster.members)
        #: The name that stands for each of them in a sentence.
        self.any_member = self.members[0] if len(self.members) == 1 else "NAME"

    @cached_property
    def record(self) -> ClusterRecord:
        """Return the store's record, which shows whether the cluster has run."""
        return self.session.stored.record

    @cached_property
    def secrets_by_target(self) -> Mapping[Target, Secrets]:
        """Return the targets, including those of earlier builds, and how they deliver keys."""
        options = self.session.choose_options(self.members[0])
        targets = self.options.targets or resolve_targets(self.spec, options)
        return choose_secrets_by_target(targets, resolve_secrets(self.spec, options))

    @cached_property
    def lacks_seeds(self) -> bool:
        """Tell whether the build has left deleted seeds deleted."""
        directory = self.built.directory
        return self.options.refresh and any(list_deleted_seeds(directory, read_manifest(directory)))

    @property
    def is_dead_end(self) -> bool:
        """Tell whether none of the targets has a known way to a running cluster."""
        return all(target.dead_end for target in self.secrets_by_target)

    @property
    def has_machines(self) -> bool:
        """Tell whether the machines exist, so that they are neither created nor powered on."""
        return all(target.name == EXISTING for target in self.secrets_by_target)

    @property
    def can_reuse_machines(self) -> bool:
        """Tell whether a machine can get a new seed. Other platforms choose its instance-id."""
        return all(target.makes_seed for target in self.secrets_by_target)

    @property
    def may_follow_machines(self) -> bool:
        """Tell whether the platform may have had machines with the members' names."""
        return self.options.new_cluster or self.record.has_run

    def format_path(self, name: str) -> str:
        """Return the path of a file in the cluster's output, quoted for a shell."""
        return quote(str(self.built.directory / name))

    def format_command(self, command: str) -> str:
        """Return the line of an imagegen command for this cluster."""
        return COMMAND + complete_commands(f"imagegen {command}", self.spec_path)


def format_creation(build: Build) -> str:
    """Return how to create the machines, and what they need before they start."""
    needs = Need.ALL
    if len(build.spec.members) == 1:
        needs &= ~Need.OWN_HOST
    instructions = {
        target: LINE.join(
            (
                *describe_needs(needs & ~target.provides, size_machine(build.spec)),
                *_list_preparations(build, target),
                _format_delivery(build, target),
                *_list_attachments(build, target, secrets),
            )
        )
        for target, secrets in build.secrets_by_target.items()
    }
    parts = _label(build, instructions)
    if len(parts) > 1:
        parts.insert(0, "Follow the steps of one target.")
    if build.options.new_cluster:
        parts.insert(0, _describe_reuse(build))
    return LINE.join(parts)


def _format_delivery(build: Build, target: Target) -> str:
    seed_url = build.session.choose_options(build.members[0]).payload.seed_url
    instructions = target.get_instructions(build.spec, has_seed_url=bool(seed_url))
    if target.name != EXISTING:
        return _format_instructions(instructions, build)
    selection = "".join(f" --member {name}" for name in build.options.members)
    command = build.format_command(f"member install SPEC --ssh{selection}")
    if build.secrets_by_target[target] != Secrets.EMBED:
        instructions += ". That script waits for the private keys"
    by_hand = _format_instructions(f"or {instructions}", build)
    return f"Check the machines, and install etcd on them:{command}{LINE}{by_hand}"


def _describe_reuse(build: Build) -> str:
    """Return whether the machines of the old cluster can boot the new one."""
    if build.has_machines:
        return (
            "A machine with etcd data refuses the new cluster, and keeps its data. To free such a"
            " machine, see `imagegen docs existing uninstall`."
        )
    if not build.can_reuse_machines:
        return (
            "Create new machines. Do not reuse machines that have already booted: they belong to"
            " the old cluster."
        )
    return (
        "To reuse a machine that has booted, power it off and replace its seed. If etcd has started"
        f" there, first {REUSE_MACHINE}. Otherwise the machine stays in the old cluster."
    )


def _list_preparations(build: Build, target: Target) -> Iterator[str]:
    """Yield what the operator must do first, so that the machines will be reachable."""
    if suggestion := suggest_ssh_user(build.spec, target.default_user(build.spec)):
        yield suggestion
    if target.succession and build.may_follow_machines:
        yield _format_instructions(target.succession, build)
    cluster = build.built.cluster
    members = [
        member
        for member in cluster.members
        if member.name in build.members and _needs_reservation(build.spec, member.plan)
    ]
    if not members or target.addressing is Addressing.BY_PLATFORM:
        return
    for member in members:
        mac = find_mac_address(cluster, member, [target])
        if not mac and target.addressing is Addressing.BY_CHANGING_MAC:
            yield (
                f"First give {member.name} a mac in the spec, and build again with --force."
                " Otherwise the VM can get a new MAC address at each start, and lose its"
                " reservation."
            )
            mac = "that MAC address"
        mac = mac or "the machine's MAC address"
        yield f"On the DHCP server, reserve {member.plan.address} for {mac} ({member.name})."
    is_by_mac = all(identifies_by_mac(compose_member_network(cluster, m)) for m in members)
    if not is_by_mac or build.record.has_run:
        yield "If an earlier machine had such an address, delete its lease."


def _needs_reservation(spec: Spec, member: MemberSpec) -> bool:
    config = member.network_config
    if is_network_config_disabled(config) or member.address in find_own_addresses(config):
        return False
    return uses_dhcp(spec.network, member)


def format_retirement(build: Build) -> str:
    """Return how to keep a replaced machine from returning when its host boots."""
    commands = {
        target: _format_instructions(target.retirement, build)
        for target in build.secrets_by_target
        if target.retirement
    }
    return LINE.join(
        ("Keep the old machine from starting with its host.", *_label(build, commands))
    )


def _label(build: Build, texts: Mapping[Target, str]) -> list[str]:
    """Return the texts, each with its target's name if the build has several."""
    has_several = len(build.secrets_by_target) > 1
    return [f"{target.name}: {text}" if has_several else text for target, text in texts.items()]


def _format_instructions(instructions: str, build: Build) -> str:
    """Return a target's instructions with this build's paths, and each command for each member."""
    members = [member for member in build.built.cluster.members if member.name in build.members]
    lines: list[str] = []
    for index, part in enumerate(instructions.split("`")):
        if index % 2:
            lines += dict.fromkeys(COMMAND + _fill_in(part, build, member) for member in members)
        elif prose := part.lstrip(".; ").rstrip():
            text = _fill_in(prose, build, members[0] if len(members) == 1 else None)
            first = text[0] if _PLACEHOLDER.match(prose) else text[0].upper()
            lines.append(
                f"{LINE if lines else ''}{first}{text[1:]}{'' if text[-1] == ':' else '.'}"
            )
    return "".join(lines)


def _fill_in(text: str, build: Build, member: Member | None) -> str:
    """Return a part of a target's instructions with real paths, and the values of a member."""
    names = [other.name for other in build.built.cluster.members]
    values = {"CLUSTER": build.name, "NAME": "NAME", "NAMES": " ".join(names)}
    if member:
        values["_N"] = f"_{names.index(member.name) + 1}"
        mac = assign_mac_addresses(build.built.cluster, member)[0]
        values |= {"NAME": member.name, "ADDRESS": str(member.plan.address), "MAC": mac}

    def resolve(placeholder: re.Match[str]) -> str:
        if not placeholder["path"]:
            return values[placeholder[0]]
        name = placeholder["path"].replace("NAME", values["NAME"])
        if text[: placeholder.start()].endswith('"'):  # Terraform requires ./ in a local source
            return os.path.join(os.curdir, build.built.directory, name)  # noqa: PTH118
        return build.format_path(name)

    return _PLACEHOLDER.sub(resolve, text)


def _list_attachments(build: Build, target: Target, secrets: Secrets) -> Iterator[str]:
    """Yield a sentence for each disk or file that first boot needs besides the seed."""
    spec, start, waits = build.spec, build.options.start, "first boot waits for it"
    disk = spec.data_disk
    if disk and target.attaches_data_disk and disk.device != target.data_disk_device:
        yield (
            f"These commands attach the data disk as {target.data_disk_device}, but the spec "
            f"has {disk.device}. Check that both paths refer to the same disk."
        )
    if secrets == Secrets.SPLIT and target.keys_disk is KeysDisk.BY_OPERATOR:
        keys = build.format_path(f"{get_member_folder(build.any_member)}/{KEYS_DISC}")
        yield (
            f"Also attach {keys} as another disk, if the platform allows it. If you upload it, name"
            f" it {build.name}.{build.any_member}.{KEYS_DISC}."
        )
    if start and start.snapshot.fits_a_disc and target.attaches_disks:
        yield f"Also attach {build.format_path(SNAPSHOT_DISC)} to every machine; {waits}."
        yield f"If you upload it, name it {build.name}.{SNAPSHOT_DISC}."
    elif start:
        yield (
            f"Copy {quote(str(start.snapshot.path))} to {guest.SNAPSHOT} on every member, as root; "
            f"{waits}."
        )
    if spec.install.bundled_files and not target.makes_seed:
        yield f"Also attach {build.format_path(BUNDLE_DISC)}; {waits}."


def format_key_delivery(build: Build) -> str:
    """Return how running machines get their keys over SSH; empty if they do not need that."""
    always, optional = [], []
    for target, secrets in build.secrets_by_target.items():
        if secrets == Secrets.SPLIT and target.keys_disk is KeysDisk.BY_OPERATOR:
            optional.append(target.name)
        elif secrets == Secrets.SPLIT and target.keys_disk is KeysDisk.BY_SCRIPT:
            continue
        elif secrets != Secrets.EMBED or target.name in build.built.without_programs:
            always.append(target.name)
    if not always and not optional:
        return ""
    embeds_keys = {*build.secrets_by_target.values()} == {Secrets.EMBED}
    missing = "imagegen's programs" if embeds_keys else "the private keys"
    send = f"send {missing} over SSH"
    if not always:
        send = f"if you could not attach {KEYS_DISC}, {send}"
    elif len(always) < len(build.secrets_by_target):
        send = f"for {', '.join(always)}, or without {KEYS_DISC}, {send}"
    options = "".join(f" --member {name}" for name in build.options.members)
    lines = [
        f"{send[0].upper()}{send[1:]}:{build.format_command('member send-keys SPEC')}{options}"
    ]
    if not build.spec.ssh.user:
        lines.append(
            "This command uses your SSH configuration to connect to each member's address. To use"
            " a different user or a jump host, set `ssh.user` or `ssh.jump_host` in the spec."
        )
    if Secrets.EXTERNAL in build.secrets_by_target.values():
        keys = build.format_path(f"{get_member_folder(build.any_member)}/{KEYS}")
        backup = " (backup-* files go in /etc/imagegen)" if build.spec.backup else ""
        lines.append(
            f"Or copy the files in {keys} to {build.spec.pki.directory} on the member{backup}."
        )
    return LINE.join(lines).replace("`", "")


def format_key_removal(build: Build) -> str:
    """Return how to remove the private keys from the platforms and from the output."""
    instructions = {
        target: _format_instructions(text, build)
        for target, secrets in build.secrets_by_target.items()
        if (text := target.get_removal(secrets))
    }
    delete = f"the files that contain private keys: {', '.join(_list_key_files(build))}."
    start = build.options.start
    if start and start.snapshot.fits_a_disc:
        disc = build.format_path(SNAPSHOT_DISC)
        delete += f"{LINE}Also detach and delete {disc} and its copies, which contain your data."
    if not instructions:
        return f"Once etcd is healthy, delete {delete}"
    first = "Once etcd is healthy, remove the private keys from the platform."
    return LINE.join((first, *_label(build, instructions), f"Then delete {delete}"))


def _list_key_files(build: Build) -> list[str]:
    """Return the files of one member that have private keys, whichever target has written them."""
    directory, name = build.built.directory, build.members[0]
    manifest = read_manifest(directory) or {"members": []}
    files = (
        file for entry in manifest["members"] if entry["name"] == name for file in entry["files"]
    )
    own_name = re.compile(rf"(?<=[/.]){re.escape(name)}(?=[/.]|-seed)")
    paths = (own_name.sub(build.any_member, file) for file in find_key_files(directory, files))
    return [build.format_path(path) for path in paths]
