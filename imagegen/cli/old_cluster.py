"""Look at the old cluster before ``imagegen build --new-cluster`` replaces it."""

import re
import sys
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import urlsplit

from imagegen.base.problems import ImagegenError, Problem, raise_errors, soften_errors
from imagegen.cli.access import open_access, reach_cluster, reach_members
from imagegen.cli.display.output import print_message, print_problems
from imagegen.cli.hints import complete_problems, select_spec
from imagegen.client.client import create_caller
from imagegen.operations.data.old_cluster_check import check_old_cluster_stopped
from imagegen.operations.data.survivors import compare_with_survivors
from imagegen.session.load import LoadedSpec
from imagegen.session.manifest import read_manifest
from imagegen.session.options import Options
from imagegen.session.session import Session


def check_old_clusters(
    loaded: list[LoadedSpec], options: Options, snapshot: Path | None, *, offline: bool, ssh: bool
) -> None:
    """Refuse if an old cluster is running, or has changes that its store lacks."""
    if not offline:
        _check_stopped(loaded, options, is_restore=snapshot is not None, ssh=ssh)
    if snapshot:
        _check_survivors(Session(loaded[0], options), snapshot, offline=offline, ssh=ssh)


def _check_stopped(
    loaded: list[LoadedSpec], options: Options, *, is_restore: bool, ssh: bool
) -> None:
    """Raise an error if members of any of the old clusters still answer."""
    problems: list[Problem] = []
    for item in loaded:
        select_spec(item.path)
        try:
            with reach_cluster(item.spec, options.pki, ssh=ssh) as who:
                notes = check_old_cluster_stopped(
                    item.spec,
                    options.pki,
                    who,
                    is_restore=is_restore,
                    built_urls=_list_built_urls(options.output / item.spec.cluster),
                    announce=_announce_requests,
                )
            print_problems(notes)
        except ImagegenError as error:
            problems += complete_problems(error.problems, item.path)
    raise_errors(problems)


def _list_built_urls(directory: Path) -> list[tuple[str, str]]:
    manifest = read_manifest(directory) or {"members": []}
    return [
        (entry["name"], url)
        for entry in manifest["members"]
        for url in (str(entry.get("peer_url")), str(entry.get("client_url")))
        if re.fullmatch(r"https://([\d.]+|\[[\da-f:.]+\]):\d+", url)
    ]


def _announce_requests(urls: Iterable[str]) -> None:
    hosts = ", ".join(dict.fromkeys(urlsplit(url).netloc for url in urls))
    print_message(
        f"checking whether an old cluster is still running at {hosts}; --offline skips this check",
        file=sys.stderr,
    )


def _check_survivors(session: Session, snapshot: Path, *, offline: bool, ssh: bool) -> None:
    """Refuse a store that is older than the snapshot's cluster. With ``offline``, only warn."""
    if offline:
        print_problems(soften_errors(compare_with_survivors(session, snapshot, None)))
        return
    with (
        open_access(session.spec, session.options.pki) as access,
        reach_members(session.spec, session.options.pki, create_caller, access, ssh=ssh) as who,
    ):
        signs = compare_with_survivors(session, snapshot, who)
    raise_errors(signs)
