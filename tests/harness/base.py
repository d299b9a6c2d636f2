"""The methods that every kind of test cluster has."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from subprocess import CompletedProcess

from imagegen.documents.output_names import SCRIPT


class BaseCluster(ABC):
    """The members of a cluster, and the directory in which their operator runs imagegen."""

    #: The operator's directory, with the spec, pki/ and out/.
    folder: Path
    #: The cluster's directory in out/.
    output: Path

    @property
    @abstractmethod
    def names(self) -> list[str]:
        """Return the names of the members."""

    @abstractmethod
    def start(self, name: str) -> None:
        """Start a member's etcd, without waiting until it is healthy."""

    @abstractmethod
    def stop(self, name: str) -> None:
        """Stop a member's etcd."""

    @abstractmethod
    def run(self, name: str, *command: str) -> CompletedProcess[str]:
        """Run a command on a member."""

    @abstractmethod
    def try_imagegen(self, *arguments: str) -> CompletedProcess[str]:
        """Run imagegen in the operator's directory, from where it reaches the members."""

    def imagegen(self, *arguments: str, status: int = 0) -> str:
        """Run imagegen, which must end with this exit status, and return all its output."""
        done = self.try_imagegen(*arguments)
        output = done.stdout + done.stderr
        assert done.returncode == status, f"imagegen {' '.join(arguments)}\n{output}"
        return output

    def get_script(self, name: str, kind: str) -> Path:
        """Return a member's script. ``kind`` is its folder in the output, such as "renew"."""
        return self.output / kind / name / SCRIPT

    def run_script(self, name: str, kind: str, *arguments: str) -> CompletedProcess[str]:
        """Run a member's script on it."""
        return self.run(name, "sh", str(self.get_script(name, kind)), *arguments)

    def run_scripts(self, kind: str, *arguments: str, order: Sequence[str] = ()) -> list[str]:
        """Run the script of one member after another. Each must finish; return their outputs."""
        outputs = []
        for name in order or self.names:
            done = self.run_script(name, kind, *arguments)
            assert done.returncode == 0, done.stdout + done.stderr
            assert done.stdout.endswith("done\n"), done.stdout + done.stderr
            outputs.append(done.stdout)
        return outputs
