"""`imagegen backup now` creates a repository only if no member has seen one."""

from __future__ import annotations

from contextlib import suppress
from types import SimpleNamespace

import pytest

from imagegen.base.problems import ProblemsError
from imagegen.day2.data.backup_request import request_backup
from tests.conftest import make_cluster
from tests.live.builders import SPEC

NEW = "repository: it does not exist yet; to create it, run: imagegen backup now SPEC --ssh"
GONE = "gone: the repository is gone"


@pytest.mark.parametrize(("last_answer", "creations"), [(NEW, 1), (GONE, 0), ("", 0)])
def test_who_creates_the_repository(last_answer, creations):
    cluster = make_cluster(f"{SPEC}backup: {{repository: 'rest:http://b/', password_file: word}}\n")
    names, requests = [member.name for member in cluster.members], []

    def create_host(answer: str) -> SimpleNamespace:
        def run(command: str, say) -> int:
            requests.append(command.splitlines()[0].split()[-1])
            say(answer)
            return int(requests[-1] == "now")

        return SimpleNamespace(connect=lambda _: None, run=run)

    rollout = SimpleNamespace(
        expected=SimpleNamespace(cluster=cluster),
        hosts=dict.fromkeys(names, create_host(NEW)) | {names[-1]: create_host(last_answer)},
        probe=lambda: None,
        sort=lambda members, _: list(members),
        report=lambda *_: None,
    )
    with suppress(ProblemsError):
        request_backup(rollout)
    assert requests == ["now"] * len(names) + ["start-over"] * creations
