"""The report of a build: what was written, and the operator's next steps."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

from imagegen.base.problems import Problem
from imagegen.base.wording import format_count
from imagegen.cli.output import print_message, print_notes, print_problems, print_table
from imagegen.cli.parameters import format_command
from imagegen.documents.output_names import BUNDLE_DISC, CLIENT, KEYS, KEYS_DISC, SNAPSHOT_DISC
from imagegen.specification.secrets import Secrets

#: Fields of :class:`~imagegen.output.artifacts.FileChanges`.
CHANGES = ("added", "changed", "removed")

if TYPE_CHECKING:
    from imagegen.output.artifacts import FileChanges
    from imagegen.output.build import BuiltCluster
    from imagegen.output.options import Options
    from imagegen.targets.target import Target


def print_build_report(
    built: "BuiltCluster",
    printed: Collection[Problem],
    *,
    quiet: bool,
    verbose: bool,
    dry_run: bool,
) -> None:
    """Print what was built or would be: problems and notes to standard error, the rest as a table.

    Problems in ``printed`` were already shown for another cluster, and are not repeated.
    """
    from imagegen.cluster.hardware import list_mac_addresses
    from imagegen.etcd.ids import format_id

    cluster, changes = built.cluster, built.changes
    problems = [problem for problem in built.problems if problem not in printed]
    if not verbose:
        problems = list(_summarize_notes(problems, is_first=not (changes.changed or not changes)))
    print_problems(problems, quiet=quiet)
    if quiet:
        return
    if verbose:
        print_notes(built.notes)
    if not dry_run and (changes or verbose):  # the IDs of a new cluster are not final in a dry run
        print_message(
            f"{cluster.name}: {format_count(len(cluster.members), 'member')}, cluster ID "
            f"{format_id(cluster.cluster_id)}, token {cluster.token}"
        )
        rows = (
            (m.name, format_id(m.member_id), m.client_url, list_mac_addresses(cluster, m)[0] or "-")
            for m in cluster.members
        )
        print_table(("MEMBER", "ID", "CLIENT URL", "MAC"), rows)
    if built.notes and not verbose:
        print_message(_summarize_certificates(built.notes))
    if not changes:
        print_message(f"{built.directory}: up to date, nothing written")
        return
    for line in format_changed_files(replace(changes, added=())):
        print_message(line)
    counts = ", ".join(f"{len(getattr(changes, verb))} {verb}" for verb in CHANGES)
    print_message(f"{built.directory}: files {counts}")


def _summarize_notes(problems: Iterable[Problem], *, is_first: bool) -> Iterator[Problem]:
    """Yield the problems. Replace notes with their summaries, if any; show these only once."""
    for problem in problems:
        if not problem.summary:
            yield problem
        elif is_first:
            yield replace(problem, what=problem.summary, hint="")


def _summarize_certificates(notes: Sequence[str]) -> str:
    """Return one line about new certificates: their number, and the origin of each new CA."""
    from imagegen.pki.model import CLIENT_CA, ONE_CA, PEER_CA

    names = (CLIENT_CA, ONE_CA, PEER_CA)
    authorities = [note.split(", ")[0] for note in notes if note.split(":")[0] in names]
    new = format_count(len(notes) - len(authorities), "new certificate")
    return "; ".join((new, *authorities))


def format_changed_files(changes: "FileChanges") -> Iterator[str]:
    """Yield a line for each file that a build adds, changes or removes."""
    for verb in CHANGES:
        yield from (f"  {verb}: {path}" for path in getattr(changes, verb))


def format_next_steps(
    results: "list[BuiltCluster]", options: "Options", specs: Sequence[Path], *, verbose: bool
) -> str:
    """Return the steps that the operator takes after a build of ``specs``."""
    from imagegen.documents import guest
    from imagegen.output.options import resolve_secrets, resolve_targets
    from imagegen.pki.model import DEFAULT_CLIENT
    from imagegen.targets.target import choose_secrets_by_target

    first = results[0]
    spec, client = first.cluster.spec, first.directory / CLIENT
    secrets_by_target = choose_secrets_by_target(
        resolve_targets(spec, options), resolve_secrets(spec, options)
    )
    attach = _format_attachments(first, options, secrets_by_target)
    result = "each console prints `imagegen: NAME: healthy`"
    details = f"""
  At the end, {result}.
  The result is also in {guest.RESULT} on the member."""
    if spec.is_plain:
        result = "cloud-init has finished on each machine"
        details = f"\n  At the end, {result}."
    if (client / f"{DEFAULT_CLIENT}.pem").is_file():
        path = specs[0] if len(specs) == 1 else "SPEC"
        command = format_command("status", path, "--wait", "15m", pki=options.pki)
        watch = f"Then watch them:\n     {command}"
        details += f"""
  To list the members:
    (cd {quote(str(client))} && set -a && . ./etcdctl.env && etcdctl member list -w table)
  Their IDs must match those above."""
    else:
        watch = f"Wait until {result}."
        details = """
  To query the cluster from here, first provide a client certificate in pki.imports.client."""
    fleet = "" if len(results) == 1 else f"  (for {first.cluster.name}; repeat for each cluster)\n"
    client_files = "".join(
        f"\n  For {name}: {quote(str(client / name / name))}.yaml lists where each file goes."
        for name in options.served
    )
    files = {
        Secrets.EMBED: "user-data and the seeds",
        Secrets.SPLIT: KEYS_DISC,
        Secrets.EXTERNAL: f"{KEYS}/",
    }
    with_keys = (file for way, file in files.items() if way in secrets_by_target.values())
    backup = format_command("store", "backup", "FILE", pki=options.pki)
    return f"""
Next:
{fleet}  1. {attach[0].upper()}{attach[1:]}.
  2. Power on all machines, in any order. {watch}
  3. Detach and delete the files with private keys ({", ".join(with_keys)}), and back up
     {options.pki / first.cluster.name}, which cannot be regenerated:
     {backup}{client_files}{details * verbose}"""


def _format_attachments(
    built: "BuiltCluster", options: "Options", secrets_by_target: "Mapping[Target, Secrets]"
) -> str:
    """Return what to attach or copy to the machines before they start."""
    from imagegen.documents import guest

    spec, secrets = built.cluster.spec, secrets_by_target.values()
    steps = [target.instructions for target in secrets_by_target]
    if several := len(steps) > 1:
        steps = [f"{target.name}: {target.instructions}" for target in secrets_by_target]
        steps.insert(0, "for each target:")
    if Secrets.SPLIT in secrets:
        steps.append(
            f"also attach each member's {KEYS_DISC} as another disk, unless the target's script "
            "does it; first boot waits for it"
        )
    if Secrets.EXTERNAL in secrets:
        steps.append(
            f"copy the files in {KEYS}/ to {spec.pki.directory} on the member"
            f"{', and backup-* to /etc/imagegen' if spec.backup else ''}; first boot waits "
            "for them"
        )
    if built.cluster.identity.restored and options.start:
        snapshot = options.start.snapshot
        steps.append(
            f"also attach {built.directory / SNAPSHOT_DISC} to every machine; first boot waits "
            "for it"
            if snapshot.fits_a_disc
            else f"copy {snapshot.path} to {guest.SNAPSHOT} on every member, as root. It is too "
            "large for an ISO, and first boot waits for it"
        )
    if spec.install.bundled_files and not all(target.makes_seed for target in secrets_by_target):
        steps.append(f"also attach {built.directory / BUNDLE_DISC}; first boot waits for it")
    return ("\n     " if several else "; ").join(steps)
