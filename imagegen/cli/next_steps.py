"""The operator's steps after a build. They depend on the targets, and on whether the cluster runs.

A step is a text whose commands are on lines of their own, so that they can be pasted.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import PurePosixPath
from shlex import quote

from imagegen.cli.build_report import select_content_changes
from imagegen.cli.hints import complete_commands
from imagegen.cli.parameters import format_command
from imagegen.documents import guest
from imagegen.documents.output_names import (
    BUNDLE_DISC,
    CLIENT,
    KEYS,
    KEYS_DISC,
    MEMBERS,
    MONITORING,
    SNAPSHOT_DISC,
    get_member_folder,
)
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options, resolve_secrets, resolve_targets
from imagegen.output.build import BuiltCluster
from imagegen.output.session import Session
from imagegen.pki.model import DEFAULT_CLIENT
from imagegen.specification.secrets import Secrets
from imagegen.specification.software import Software
from imagegen.store.record import ClusterRecord, MemberAdded, MemberPromoted
from imagegen.targets.target import Target, choose_secrets_by_target

#: The beginning of a step's next line, and of a command in it.
_LINE = "\n     "
_COMMAND = "\n       "
#: A path in the instructions of a target, or the placeholder for a member's name.
_PLACEHOLDER = re.compile(rf"\b(?:OUT/CLUSTER/|(?={MEMBERS}/NAME))(?P<path>[\w/.-]*\w)|\bNAME\b")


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

    def format_path(self, name: str) -> str:
        """Return the path of a file in the cluster's output, quoted for a shell."""
        return quote(str(self.built.directory / name))

    def format_command(self, command: str) -> str:
        """Return the line of an imagegen command for this cluster."""
        return _COMMAND + complete_commands(f"imagegen {command}", self.spec_path)


def format_next_steps(builds: Sequence[Build], *, verbose: bool) -> str:
    """Return the steps for each running cluster, and once for all clusters that must be booted."""
    sections = [_format_for_running(build) for build in builds if build.record.has_run]
    if to_boot := [build for build in builds if not build.record.has_run]:
        sections.append(_format_for_boot(to_boot[0], len(to_boot) > 1, verbose=verbose))
    return "\n".join(sections)


def _format_for_boot(build: Build, has_others: bool, *, verbose: bool) -> str:
    lines = ["", "Next:"]
    if has_others:
        lines.append(f"  (for {build.name}; repeat for each cluster that is not running yet)")
    if build.built.cluster.identity.bootstrap:  # an earlier build has created the cluster
        lines.append(
            f"  If {build.name} is already running, this build has not changed its members. To "
            f"apply new etcd settings:{build.format_command('apply SPEC --ssh')}\n  Otherwise:"
        )
    steps = (
        _format_delivery(build),
        _format_power_on(build),
        f"Detach and delete the files with private keys ({_name_key_files(build)}). "
        + _format_backup(build),
        *_list_client_steps(build),
    )
    lines += _number(steps)
    if verbose:
        lines += _list_details(build)
    return "\n".join(lines)


def _format_for_running(build: Build) -> str:
    from imagegen.output.key_files import find_key_files

    key_files = find_key_files(build.built.directory, build.written)
    joining = _list_joining_members(build)
    steps = [
        f"{name} has not joined yet. Boot a new machine from "
        f"{build.format_path(get_member_folder(name))}, then finish the `imagegen member` command "
        "that added it."
        for name in joining
    ]
    if build.built.differs_from_members:
        steps.append(
            "If you have changed etcd settings and not applied them yet:"
            + build.format_command("apply SPEC --ssh")
        )
    steps += _list_client_steps(build)
    steps += _list_key_steps(build, key_files, joining)
    if build.built.notes:
        steps.append(_format_backup(build))
    state = f"{build.name} is running, and this build has not changed its members."
    return "\n".join(("", state, *(("Next:", *_number(steps)) if steps else ())))


def _number(steps: Iterable[str]) -> list[str]:
    return [f"  {number}. {step}" for number, step in enumerate(steps, 1)]


def _format_delivery(build: Build) -> str:
    """Return how the machines get their seeds, and what else they need before they start."""
    targets = build.secrets_by_target
    parts = [_format_instructions(target.instructions, build) for target in targets]
    if len(targets) > 1:
        parts = [f"{target.name}: {part}" for target, part in zip(targets, parts, strict=True)]
        parts.insert(0, "Follow the steps of one target.")
    if build.options.new_cluster:
        parts.insert(0, "Create new machines: those that have booted belong to the old cluster.")
    return _LINE.join((*parts, *_list_attachments(build)))


def _format_instructions(instructions: str, build: Build) -> str:
    """Return a target's instructions with this build's paths, and each command for each member."""
    lines: list[str] = []
    for index, part in enumerate(instructions.split("`")):
        if index % 2:
            lines += [_COMMAND + _fill_in(part, build, member) for member in build.members]
        elif prose := part.lstrip(".; ").rstrip():
            sentence = f"{prose[0].upper()}{prose[1:]}{'' if prose.endswith(':') else '.'}"
            lines.append((_LINE if lines else "") + _fill_in(sentence, build, build.any_member))
    return "".join(lines)


def _fill_in(text: str, build: Build, member: str) -> str:
    """Return a part of a target's instructions with a member's name and real paths."""

    def resolve(placeholder: re.Match[str]) -> str:
        if not placeholder["path"]:
            return member
        name = placeholder["path"].replace("NAME", member)
        if text[: placeholder.start()].endswith('"'):  # Terraform requires ./ in a local source
            return os.path.join(os.curdir, build.built.directory, name)  # noqa: PTH118
        return build.format_path(name)

    return _PLACEHOLDER.sub(resolve, text)


def _list_attachments(build: Build) -> Iterator[str]:
    """Yield a sentence for each file that first boot needs besides the seed."""
    spec, start, secrets = build.spec, build.options.start, build.secrets_by_target.values()
    folder = get_member_folder(build.any_member)
    waits = "first boot waits for it"
    if Secrets.SPLIT in secrets:
        yield (
            f"Also attach {build.format_path(f'{folder}/{KEYS_DISC}')} as another disk, unless the "
            f"target's script does it; {waits}."
        )
    if Secrets.EXTERNAL in secrets:
        yield (
            f"Copy the files in {build.format_path(f'{folder}/{KEYS}')} to {spec.pki.directory} on "
            f"the member{', and backup-* to /etc/imagegen' if spec.backup else ''}; first boot "
            "waits for them."
        )
    if start and start.snapshot.fits_a_disc:
        yield f"Also attach {build.format_path(SNAPSHOT_DISC)} to every machine; {waits}."
    elif start:
        yield (
            f"Copy {quote(str(start.snapshot.path))} to {guest.SNAPSHOT} on every member, as root. "
            f"It is too large for an ISO, and {waits}."
        )
    if spec.install.bundled_files and not all(t.makes_seed for t in build.secrets_by_target):
        yield f"Also attach {build.format_path(BUNDLE_DISC)}; {waits}."


def _format_power_on(build: Build) -> str:
    is_alone = len(build.spec.members) == 1
    power_on = "Power on the machine." if is_alone else "Power on all machines, in any order."
    if not _has_client(build):
        return f"{power_on} Wait until {_describe_end(build)}."
    status = build.format_command("status SPEC --wait 15m")
    return f"{power_on} Then watch {'it' if is_alone else 'them'}:{status}"


def _has_client(build: Build) -> bool:
    return (build.built.directory / CLIENT / f"{DEFAULT_CLIENT}.pem").is_file()


def _describe_end(build: Build) -> str:
    if build.spec.is_plain:
        return "cloud-init has finished on each machine"
    return "each console prints `imagegen: NAME: healthy`"


def _name_key_files(build: Build) -> str:
    files = {
        Secrets.EMBED: "user-data and the seeds",
        Secrets.SPLIT: KEYS_DISC,
        Secrets.EXTERNAL: f"{KEYS}/",
    }
    return ", ".join(file for way, file in files.items() if way in build.secrets_by_target.values())


def _format_backup(build: Build) -> str:
    file = f"store-{build.options.now:%Y%m%d-%H%M%S}.tar.gz"
    return (
        f"Back up {quote(str(build.store.path))} and move the file to a safe place, because the "
        "keys cannot be regenerated:"
        + _COMMAND
        + format_command("store", "backup", file, pki=build.options.pki)
    )


def _list_client_steps(build: Build) -> Iterator[str]:
    """Yield a step for each program that was asked for, or whose files were written."""
    for program in Software:
        folder = f"{CLIENT}/{program}/"
        if program in build.options.served or any(n.startswith(folder) for n in build.written):
            guide = build.format_path(f"{folder}{program}.yaml")
            yield f"For {program}: {guide} lists where each file goes."


def _list_details(build: Build) -> Iterator[str]:
    yield f"  At the end, {_describe_end(build)}."
    if not build.spec.is_plain:
        yield f"  The result is also in {guest.RESULT} on the member."
    if _has_client(build):
        settings = f"cd {build.format_path(CLIENT)} && set -a && . ./etcdctl.env"
        yield f"  To list the members:{_COMMAND}({settings} && etcdctl member list -w table)"
        yield "  Their IDs must match those above."
    else:
        yield (
            "  To query the cluster from here, first provide a client certificate in "
            "pki.imports.client."
        )


def _list_joining_members(build: Build) -> list[str]:
    """Return the members that were added as learners and not promoted, whose seeds are needed."""
    last_changes = {
        event.name: event
        for event in build.record.events
        if isinstance(event, MemberAdded | MemberPromoted)
    }
    return [name for name in build.members if isinstance(last_changes.get(name), MemberAdded)]


def _list_key_steps(build: Build, key_files: list[str], joining: list[str]) -> Iterator[str]:
    """Yield what to do with the private keys that were written for a running cluster."""
    of_clients = [name for name in key_files if name.startswith((f"{CLIENT}/", f"{MONITORING}/"))]
    unused = [
        name
        for name in key_files
        if name not in of_clients and not {*joining} & {*PurePosixPath(name).parts}
    ]
    if unused:
        yield (
            "The build wrote the members' private keys to these files. Only new machines need "
            "them, and a build writes them again. To delete them:"
            + "".join(f"{_COMMAND}rm {paths}" for paths in _group_by_folder(build, unused))
        )
    if of_clients:
        yield (
            "Protect these files, which contain the private keys of clients:"
            + "".join(_COMMAND + build.format_path(name) for name in of_clients)
        )


def _group_by_folder(build: Build, names: Iterable[str]) -> list[str]:
    """Return the quoted paths of files, with those of one member in one text."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for name in sorted(names):
        groups.setdefault(PurePosixPath(name).parts[:2], []).append(build.format_path(name))
    return [" ".join(paths) for paths in groups.values()]
