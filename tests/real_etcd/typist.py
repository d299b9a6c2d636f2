"""An operator who types the code blocks of a page, next to a running cluster."""

import os
import pty
import subprocess
from collections.abc import Mapping
from pathlib import Path

import yaml

from tests.conftest import ROOT, require_program
from tests.docs.pages import list_blocks, list_shell_lines
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import PATH
from tests.helpers.programs import PYTHON


class Typist:
    """Follows a page in the directory that has cluster.yaml, out and pki."""

    def __init__(
        self, cluster: NamespaceCluster, folder: Path, programs: Mapping[str, str]
    ) -> None:
        """``programs`` has the test program for each name that the page calls."""
        self._cluster, self._folder = cluster, folder
        (folder / "bin").mkdir()
        for name, program in programs.items():
            (folder / "bin" / name).symlink_to(require_program(program))
        imagegen = folder / "bin/imagegen"
        imagegen.write_text(f'#!/bin/sh\nexec {PYTHON} -m imagegen "$@"\n')
        imagegen.chmod(0o755)

    def follow(self, text: str) -> str:
        """Add each YAML block to the spec, and type each console block. Return the output."""
        output = ""
        for language, block in list_blocks(text):
            if language == "yaml":
                self._extend_spec(yaml.safe_load(block))
            else:
                output += self.type(*list_shell_lines(f"```{language}\n{block}```"))
        return output

    def _extend_spec(self, addition: Mapping[str, object]) -> None:
        path = self._folder / "cluster.yaml"
        spec = yaml.safe_load(path.read_text())
        for key, value in addition.items():
            spec[key] = spec.get(key, {}) | value if isinstance(value, dict) else value
        path.write_text(yaml.safe_dump(spec))

    def type(self, *commands: str) -> str:
        """Run commands in one terminal, answer their questions with yes, and return the output."""
        assert commands
        script = "\n".join(('cd "$0"', *commands))
        shell = ("bash", "-e", "-o", "pipefail", "-c", script, str(self._folder))
        path = f"{self._folder}/bin:{self._folder}/ssh/bin:{PATH}"
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, b"yes\n" * len(commands))
            done = subprocess.run(
                self._cluster.operator.inside(*shell),
                env={"PATH": path, "PYTHONPATH": str(ROOT), "HOME": str(self._folder)},
                stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                timeout=900, check=False,
            )  # fmt: skip
        finally:
            os.close(keyboard)
            os.close(terminal)
        print(script, done.stdout, sep="\n")  # pytest shows it after a failure
        assert done.returncode == 0, commands
        return done.stdout
