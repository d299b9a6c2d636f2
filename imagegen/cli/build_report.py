"""The report of a build: its problems, its members and the files that it wrote."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from imagegen.base.problems import Problem, merge_repeated
from imagegen.base.wording import format_count
from imagegen.builder.build import BuiltCluster
from imagegen.cli.display.output import print_message, print_notes, print_problems, print_table
from imagegen.cluster.cluster import Cluster
from imagegen.etcd.ids import format_id
from imagegen.pki.model import CLIENT_CA, ONE_CA, PEER_CA
from imagegen.session.artifacts import FileChanges
from imagegen.targets.target import Target, find_mac_address, load_target

#: Fields of :class:`~imagegen.session.artifacts.FileChanges`.
CHANGES = ("added", "changed", "removed")


def print_build_report(
    built: BuiltCluster,
    printed: Collection[Problem],
    *,
    quiet: bool,
    verbose: bool,
    dry_run: bool,
) -> None:
    """Print what was built or would be: problems and notes to standard error, the rest as a table.

    Problems in ``printed`` were already shown, as for another cluster, and are not repeated.
    """
    changes = built.changes
    problems = [problem for problem in built.problems if problem not in printed]
    if not verbose:
        problems = list(summarize_notes(problems, is_first=not (changes.changed or not changes)))
    print_problems(merge_repeated(problems), quiet=quiet)
    if quiet:
        return
    if verbose:
        print_notes(built.notes)
    # The IDs of a new cluster are not final in a dry run.
    has_news = select_content_changes(changes) and not built.is_correction
    if not dry_run and (has_news or verbose):
        _print_members(built.cluster, [load_target(name) for name in built.targets])
    if built.notes and not verbose:
        print_message(_summarize_certificates(built.notes))
    _print_changes(built.directory, changes, dry_run=dry_run, verbose=verbose)


def select_content_changes(changes: FileChanges) -> FileChanges:
    """Return the changes without those that only correct a mode."""
    changed = tuple(name for name in changes.changed if name not in changes.modes)
    return replace(changes, changed=changed, modes=())


def _print_members(cluster: Cluster, targets: Collection[Target]) -> None:
    identity = cluster.identity
    members = format_count(len(cluster.members) + len(identity.adopted), "member")
    # The ID of an adopted cluster does not come from the token in its store.
    token = f", token {cluster.token}" if identity.adopted_id is None else ""
    print_message(f"{cluster.name}: {members}, cluster ID {format_id(cluster.cluster_id)}{token}")
    if not cluster.members:  # adopted members do not get seeds
        return
    rows = (
        (m.name, format_id(m.member_id), m.client_url, find_mac_address(cluster, m, targets) or "-")
        for m in cluster.members
    )
    print_table(("MEMBER", "ID", "CLIENT URL", "MAC"), rows)


def _print_changes(directory: Path, changes: FileChanges, *, dry_run: bool, verbose: bool) -> None:
    if not changes:
        print_message(f"{directory}: up to date, nothing written")
    if changes.modes:
        verb = "would correct" if dry_run else "corrected"
        print_message(f"{directory}: {verb} the mode of {_count_modes(changes)}")
    if content := select_content_changes(changes):
        changed = content.changed if verbose or dry_run else ()
        for line in format_changed_files(replace(content, added=(), changed=changed)):
            print_message(line)
        counts = ", ".join(f"{len(getattr(content, verb))} {verb}" for verb in CHANGES)
        print_message(f"{directory}: files {counts}")


def _count_modes(changes: FileChanges) -> str:
    return format_count(len(changes.modes), "file or directory", "files and directories")


def summarize_notes(problems: Iterable[Problem], *, is_first: bool) -> Iterator[Problem]:
    """Yield the problems. Replace notes with their summaries, if any; show these only once."""
    for problem in problems:
        if not problem.summary:
            yield problem
        elif is_first:
            yield replace(problem, what=problem.summary, hint="")


def _summarize_certificates(notes: Sequence[str]) -> str:
    """Return one line about new certificates: their number, and the origin of each new CA."""
    names = (CLIENT_CA, ONE_CA, PEER_CA)
    authorities = [note.split(", ")[0] for note in notes if note.split(":")[0] in names]
    new = format_count(len(notes) - len(authorities), "new certificate")
    return "; ".join((new, *authorities))


def format_changed_files(changes: FileChanges) -> Iterator[str]:
    """Yield a line for each file that a build adds, changes or removes."""
    content = select_content_changes(changes)
    for verb in CHANGES:
        yield from (f"  {verb}: {path}" for path in getattr(content, verb))
    if changes.modes:
        yield f"  only the mode differs: {_count_modes(changes)}"
