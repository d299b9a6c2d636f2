"""Follow docs/terraform.md as typed, with Terraform and with OpenTofu.

The test does what the page leaves to the platform and the user: it starts a machine for each one
that Terraform creates, delivers its keys, and edits the spec. Members install etcd from the test's
web server.
"""

import os
import pty
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import yaml

from imagegen.media.iso_reader import read_seed
from tests.conftest import EXAMPLES, ROOT, require_program
from tests.harness.namespaces.cluster import NamespaceCluster, require_namespaces
from tests.harness.namespaces.machine import PATH
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Booted
from tests.harness.versions import MAIN_VERSIONS
from tests.helpers.quotations import not_prose
from tests.helpers.releases import real_archive
from tests.helpers.terraform import PROGRAMS, install_program, read_user_data
from tests.real_etcd.specs import spec_with

pytestmark = pytest.mark.etcd
PAGE = (ROOT / "docs/terraform.md").read_text(encoding="utf-8")


def list_steps() -> Iterator[tuple[str, str]]:
    """Yield each addition to the spec, and each command with the output that the page shows."""
    for language, block in re.findall(r"(?ms)^```(console|yaml)\n(.*?)^```$", PAGE):
        yield from ((language, step) for step in re.split(r"(?m)^\$ ", block) if step)


class Operator:
    """The operator's directory, and the machines in Terraform's state."""

    def __init__(self, folder: Path, program: str, etcd: str, closing: ExitStack) -> None:
        self.folder, self._etcd, self._closing = folder, etcd, closing
        self._environment = install_program(program, folder / "bin")
        self._environment["PATH"] = f"{folder}/bin:{folder}/ssh/bin:{PATH}"
        (folder / "bin/imagegen").symlink_to(Path(sys.executable).with_name("imagegen"))
        self.cluster: NamespaceCluster | None = None
        #: The user-data of each machine that was started, by member.
        self.started: dict[str, list[str]] = {}

    def edit_spec(self, text: str) -> None:
        """Add sections to the spec, or replace them."""
        spec = self.folder / "cluster.yaml"
        spec.write_text(yaml.safe_dump(yaml.safe_load(spec.read_text()) | yaml.safe_load(text)))

    def type(self, command: str) -> str:
        """Run a command in a terminal, answer its question with yes, and return its output."""
        shell: tuple[str, ...] = ("sh", "-c", f'cd "$0" && {command}', str(self.folder))
        shell = (
            self.cluster.operator.inside(*shell) if self.cluster else ("unshare", "--net", *shell)
        )
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, b"yes\n")
            done = subprocess.run(
                shell, env=self._environment, stdin=terminal, stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT, text=True, timeout=600, check=False,
            )  # fmt: skip
        finally:
            os.close(keyboard)
            os.close(terminal)
        assert done.returncode == 0, f"{command}: {done.stdout}"
        return re.sub(r"\x1b\[[\d;]*m", "", done.stdout)

    def start_new_machines(self) -> None:
        """Start the machines that Terraform has created or replaced."""
        if not self.cluster:
            self._create_network()
        assert self.cluster
        for member in self.cluster.members:
            user_data = read_user_data(self.folder, member.name)
            started = self.started.setdefault(member.name, [])
            if user_data not in started:
                machine = self.cluster.new_machine(member.name) if started else member
                machine.start()
                started.append(user_data)

    def _create_network(self) -> None:
        folder = self.folder

        class Created(Booted):
            """A machine with the user-data in the state, and the keys from its keys.iso."""

            def __init__(self, root: Path, entry: dict[str, Any], _: str, *rest: Any) -> None:
                super().__init__(root, entry, read_user_data(folder, entry["name"]), *rest)
                keys = folder / "out/demo/members" / self.name / "keys.iso"
                extract_keys(keys, root / "etc/etcd")

        self.cluster = NamespaceCluster(
            folder / "out/demo", self._etcd, folder / "lab", self._closing, machine=Created
        )
        self._closing.enter_context(self.cluster.serving(folder / "served"))
        Ssh(self.cluster, folder / "ssh")


def extract_keys(image: Path, directory: Path) -> None:
    """Copy the files of a keys.iso, because these machines cannot attach disks."""
    for file in read_seed(image.read_bytes()).files:
        (directory / file.name).touch(mode=0o600)
        (directory / file.name).write_bytes(file.content)


@pytest.mark.parametrize("etcd", MAIN_VERSIONS[-1:])
@pytest.mark.parametrize("program", PROGRAMS)
def test_the_page(program: str, etcd: str, tmp_path: Path) -> None:
    """A write from before the changes is still there, and only one machine was replaced."""
    require_namespaces(etcd)
    require_program("systemctl")
    for name in ("cluster.yaml", "main.tf"):
        shutil.copy(EXAMPLES / "terraform" / name, tmp_path)
    (tmp_path / "served").mkdir()
    archive, _ = real_archive(tmp_path / "served", etcd)
    with ExitStack() as closing:
        closing.callback(shutil.rmtree, tmp_path / "lab", ignore_errors=True)
        operator = Operator(tmp_path, program, etcd, closing)
        operator.edit_spec(
            yaml.safe_dump({"install": yaml.safe_load(spec_with(archive))["install"]})
        )
        for language, step in list_steps():
            cluster = operator.cluster
            command, _, shown = step.partition("\n")
            if language == "yaml":
                assert cluster
                cluster.etcdctl("put", "written", "before the changes")
                operator.edit_spec(step)
                continue
            if command == "imagegen member replace cluster.yaml demo-2":
                assert cluster
                next(member for member in cluster.members if member.name == "demo-2").close()
            assert shown.strip() in operator.type(command), command
            if command == "terraform apply":
                operator.start_new_machines()
        assert cluster
        machines = {name: len(started) for name, started in operator.started.items()}
        assert machines == {"demo-1": 1, "demo-2": 2, "demo-3": 1}
        for member in cluster.members:
            assert not_prose("before the changes") in cluster.etcdctl(
                "get", "written", ENDPOINTS=member.client_url
            )
            assert member.settings["ETCD_QUOTA_BACKEND_BYTES"] == str(4 * 1024**3)
