"""A user's directory with a spec, a store and build output, and commands that run in it."""

import subprocess
from dataclasses import dataclass
from pathlib import Path

from imagegen.store.store import Store
from tests.helpers.command import Run, spec_of

SPEC = spec_of("c") + "clients: [{name: kube-apiserver}]\n"


@dataclass(frozen=True)
class Project:
    """A directory with ``cluster.yaml`` of cluster c. Commands run as ``user``, if it is set."""

    directory: Path
    user: int | None = None

    @property
    def store(self) -> Store:
        return Store(self.directory / "pki", "c")

    def run(self, command: str) -> Run:
        return Run(*command.split(), cwd=self.directory, user=self.user)

    def succeed(self, command: str) -> Run:
        run = self.run(command)
        assert run.status == 0, run.err
        return run

    def refuse(self, command: str) -> str:
        """Run a command that must fail with one error and leave the store unchanged."""
        before = self.read_store()
        run = self.run(command)
        assert (run.status, run.err.count("error: ")) == (1, 1), run.err
        assert self.read_store() == before
        return run.err[run.err.index("error: ") :]

    def follow_hint(self, output: str, program: str) -> None:
        """Run the rest of the last hint, from the name of a program on."""
        hint = output.rpartition("hint: ")[2].splitlines()[0]
        subprocess.run(
            hint[hint.index(f"{program} ") :], shell=True, cwd=self.directory, check=True
        )

    def read_store(self) -> dict[Path, object]:
        """Return the owner, mode and content of everything in the store, except its lock."""
        return {
            path: (
                path.lstat().st_uid,
                path.lstat().st_mode,
                path.readlink() if path.is_symlink() else path.is_dir() or path.read_bytes(),
            )
            for path in self.store.path.rglob("*")
            if path.name != ".lock"
        }


def create_project(directory: Path, spec: str = SPEC, user: int | None = None) -> Project:
    """Build a cluster and renew its certificates, so that its store has two generations."""
    project = Project(directory, user)
    directory.mkdir(exist_ok=True)
    (directory / "cluster.yaml").write_text(spec)
    (directory / "cluster.yaml").chmod(0o644)
    for command in ("build cluster.yaml", "certs renew cluster.yaml", "build cluster.yaml --force"):
        project.succeed(command)
    assert project.store.current_generation == 2
    return project
