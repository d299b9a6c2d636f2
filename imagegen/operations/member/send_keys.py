"""Send private keys over SSH to new machines that wait for them, with the programs they lack.

Everything comes from the store. A machine gets only what belongs to the seed that it has booted
from, and only if that is the member's present seed.
"""

import json
import posixpath
import shlex
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, cast

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, raise_errors
from imagegen.builder.prepare import read_for_members
from imagegen.cluster.adopted import find_adopted_among
from imagegen.documents import guest
from imagegen.documents.contents import Sources
from imagegen.documents.firstboot_config import render_separate_programs
from imagegen.documents.member_files import FileKind, RenderedFile, render_member_files
from imagegen.documents.output_names import KEYS, KEYS_DISC, get_member_folder
from imagegen.documents.shell_scripts import compose_shell_program
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.pki.pem import parse_certificates, parse_private_key
from imagegen.rollout.hosts import LOST, SshHost
from imagegen.rollout.runner import Rollout
from imagegen.ssh.ssh_errors import NotUpError
from imagegen.store.received import compute_digest

#: Succeeds if cloud-init has written all its files.
_CLOUD_INIT_HAS_ENDED = "[ -e /run/cloud-init/result.json ] || [ ! -d /etc/cloud ]"
_NEW_MACHINE = (
    "Run `imagegen build SPEC` to write the current seed, then recreate the machine from it. With"
    " Terraform, see `imagegen docs terraform give-a-machine-the-present-seed`"
)


def send_keys(rollout: Rollout, *, wait: float) -> None:
    """Send their keys to the members that the options name, by default all.

    Wait ``wait`` seconds for machines that are still booting. A dry run only checks the machines.
    """
    session = rollout.session
    raise_errors(find_adopted_among(session.cluster, rollout.options.members))
    if session.spec.is_plain:
        message = (
            "nothing to send: with `first_boot: plain`, the private keys are already in user-data"
        )
        raise ImagegenError(message, where=session.spec.cluster)
    prepared, chosen = read_for_members(session), rollout.options.members
    sources = {
        member.name: session.get_sources(member, prepared.pki)
        for member in prepared.cluster.members
        if not chosen or member.name in chosen
    }

    def send(name: str) -> None:
        say = partial(rollout.report, name)
        _send_to_member(rollout.hosts[name], sources[name], say, dry_run=rollout.options.dry_run)

    rollout.deliver_to_new_machines(list(sources), send, wait=wait)


def _send_to_member(
    host: SshHost, sources: Sources, say: Callable[[str], object], *, dry_run: bool
) -> None:
    config = _read_config(host, sources)
    if _run(host, shlex.join(("test", "-e", config["finished"]))) == 0:
        say("has finished its first boot")
        return
    files = render_member_files(replace(sources, secrets=config["keys"]["secrets"]))
    _check_certificates(host, sources, files)
    missing = _select_missing(host, sources, config, files)
    if dry_run or not missing:
        say(f"would get {', '.join(missing)}" if missing else "already has its keys")
        return
    for path, data in missing.items():
        output: list[str] = []
        program = compose_shell_program("install-file", path, str(len(data)))
        if _run(host, program, data, output.append):
            hint = "Fix this, then run this command again"
            reason = f"cannot write {path}: {' '.join(output)}"
            raise ImagegenError(reason, where=sources.member.name, hint=hint)
    say(f"sent {', '.join(map(posixpath.basename, missing))}")


def _run(
    host: SshHost, program: str, data: bytes = b"", say: Callable[[str], object] = do_nothing
) -> int:
    if (status := host.run(program, data, say)) == LOST:
        raise NotUpError("the SSH connection was lost", where=host.member.name)
    return status


def _read_config(host: SshHost, sources: Sources) -> FirstBootConfig:
    """Return the machine's member.json, after checking that it is from the member's seed."""
    member = sources.member
    has_ended = _run(host, _CLOUD_INIT_HAS_ENDED) == 0
    content = b"".join(host.read_file(guest.CONFIG))
    config: dict[str, Any] = {}
    with suppress(TypeError, ValueError):
        config = dict(json.loads(content))
    if config.get("instance_id") in (member.instance_id, sources.cluster.get_machine_id(member)):
        return cast(FirstBootConfig, config)
    if not has_ended:
        raise NotUpError("cloud-init has not applied the member's seed yet", where=member.name)
    if content and not config:
        message = f"cannot tell which seed the machine booted from: {guest.CONFIG} is damaged"
        raise ImagegenError(message, where=member.name, hint=f"Nothing was sent. {_NEW_MACHINE}")
    seed = (
        f"a seed with instance-id {config['instance_id']!r}"
        if "instance_id" in config
        else "another seed"
    )
    raise ImagegenError(
        f"the machine at {member.plan.address} booted from {seed}; expected instance-id"
        f" {member.instance_id}",
        where=member.name,
        hint="Nothing was sent. Check which machine has this address, and which user-data it"
        " booted with",
    )


def _check_certificates(host: SshHost, sources: Sources, files: Iterable[RenderedFile]) -> None:
    """Check that the machine has certificates for the keys in the store."""
    by_path = {item.path: item for item in files}
    for item in by_path.values():
        if item.file.kind is not FileKind.CERTIFICATE:
            continue
        public_key = parse_private_key(by_path[item.file.key].encoded).public_key()
        with suppress(ValueError):
            certificate = parse_certificates(b"".join(host.read_file(item.path)).decode())[0]
            if certificate.public_key() == public_key:
                continue
        message = f"{item.path} on the machine does not match the member's key in the store"
        raise ImagegenError(message, where=sources.member.name, hint=_NEW_MACHINE)


def _select_missing(
    host: SshHost, sources: Sources, config: FirstBootConfig, files: Sequence[RenderedFile]
) -> dict[str, bytes]:
    """Return the files to send. etcd's keys are last, because first boot continues with them."""
    secrets = sorted(
        (item for item in files if item.file.is_secret),
        key=lambda item: item.file.kind is FileKind.KEY,
    )
    expected = {program["path"]: program["sha256"] for program in config.get("programs", ())}
    present = _read_digests(host, [*expected, *(item.path for item in secrets)])
    programs = render_separate_programs(config)  # the spec may have changed since that seed
    folder, missing = posixpath.dirname(sources.cluster.credential_paths.peer_key), {}
    output = get_member_folder(sources.member.name)
    for path, digest in expected.items():
        if present.get(path) == digest:
            continue
        if compute_digest(programs[path]) != digest:
            raise ImagegenError(
                f"the machine needs {path}, but imagegen cannot recreate that file: the machine's"
                " seed was built with a different version of imagegen",
                where=sources.member.name,
                hint="Do not build yet, because a build replaces the program-* files of that seed."
                f" They are in the output, in {output}/{KEYS}/ or on {output}/{KEYS_DISC}. Copy"
                f" them to {folder} on the machine, then run this command again. If they are lost,"
                " run `imagegen build SPEC`, then recreate the machine from the new seed",
            )
        missing[f"{folder}/{guest.SEPARATE_PROGRAMS[path]}"] = programs[path]
    return missing | {
        item.path: item.data
        for item in secrets
        if present.get(item.path) != compute_digest(item.data)
    }


def _read_digests(host: SshHost, paths: Iterable[str]) -> dict[str, str]:
    """Return the SHA-256 of each of these files that the machine has."""
    lines: list[str] = []
    _run(host, shlex.join(("sha256sum", "--", *paths)), say=lines.append)
    return {path: digest for digest, _, path in (line.partition("  ") for line in lines)}
