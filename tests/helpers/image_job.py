"""A CI job that runs the example script for a new image, each time in a fresh clone."""

import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from tests.conftest import EXAMPLES, require_program
from tests.helpers.callbacks import Kill, Program, run_with_programs
from tests.helpers.git import git, let_git_see_store

SCRIPT = EXAMPLES / "packer/roll.sh"
_AUTHOR = {
    f"GIT_{role}_{field}": value
    for role in ("AUTHOR", "COMMITTER")
    for field, value in (("NAME", "CI"), ("EMAIL", "ci@example.org"))
}


class Platform(Protocol):
    """What the user's program `machine` does."""

    def read_image(self, name: str) -> str: ...
    def stop(self, name: str) -> None: ...
    def create(self, name: str, image: str, seed: Path) -> None: ...


class ImageJob:
    """The operator's folder becomes a checkout of a repository with its spec and its store."""

    def __init__(self, operator: Path, platform: Platform) -> None:
        require_program("jq")
        self._operator, self._platform = operator, platform
        self._folder = operator.with_name(f"{operator.name}-jobs")
        self.origin, self.clone = self._folder / "origin", self._folder / "not-cloned"
        #: What the last job has done, such as "stop b", or "commit Replace b for new".
        self.events: list[str] = []
        self._fatal_event = ""
        self.origin.mkdir(parents=True)
        git(self.origin, "init", "--bare", "--initial-branch=main")
        git(operator, "init", "--initial-branch=main")
        git(operator, "remote", "add", "origin", str(self.origin))
        let_git_see_store(operator)
        self.push()

    def push(self) -> None:
        """Share the operator's spec and store."""
        git(self._operator, "add", "--all", "--", ".gitignore", "cluster.yaml", "pki")
        git(self._operator, "commit", "--allow-empty", "--message=Change the cluster")
        git(self._operator, "push", "--set-upstream", "origin", "main")

    def pull(self) -> None:
        """Give the operator the store that the jobs have saved."""
        git(self._operator, "pull", "--ff-only")
        subprocess.run(("chmod", "-R", "go=", self._operator / "pki"), check=True)

    def run(
        self,
        image: str,
        *,
        kill_at: str = "",
        programs: Mapping[str, Program] = {},
        prefix: tuple[str, ...] = (),
        **variables: str,
    ) -> subprocess.CompletedProcess[str]:
        """Run a job behind the command ``prefix``. Kill it after the event ``kill_at``."""
        self.events, self._fatal_event = [], kill_at
        self.clone = self._folder / f"job-{len(list(self._folder.iterdir()))}"
        git(self._folder, "clone", "origin", self.clone.name)
        (hook := self.clone / ".git/hooks/commit-msg").parent.mkdir(exist_ok=True)
        hook.write_text('#!/bin/sh\nexec report-commit "$(head -n 1 "$1")"\n')
        hook.chmod(0o755)
        (self.clone / "notes.txt").write_text("This file is not a part of the store.\n")
        own = {"machine": self._run_machine, "report-commit": self._report_commit}
        command = (*prefix, "sh", SCRIPT, "cluster.yaml", image)
        return run_with_programs(command, own | programs, self.clone, **_AUTHOR, **variables)

    def _run_machine(self, command: str, name: str, *rest: str) -> tuple[int, str]:
        if command == "image":
            return 0, self._platform.read_image(name)
        if command == "stop":
            self._platform.stop(name)
        else:
            image, seed = rest
            self._platform.create(name, image, self.clone / seed)
        return self._record(f"{command} {name}")

    def _report_commit(self, subject: str) -> tuple[int, str]:
        return self._record(f"commit {subject}")

    def _record(self, event: str) -> tuple[int, str]:
        self.events.append(event)
        if event == self._fatal_event:
            raise Kill
        return 0, ""
