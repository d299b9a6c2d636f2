"""Three members with a client that keeps writing, and an operator who follows the hints."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from tests.conftest import ROOT
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.testbed import Testbed
from tests.harness.writer import PREFIX
from tests.helpers.git import export
from tests.helpers.kinds import list_kinds

from ..drill import require
from ..writes import run_writer

RENEW, APPLY, UPGRADE = (f"{name} --ssh --yes" for name in ("certs renew", "apply", "upgrade"))
#: The last release that damages a cluster after such edits.
DAMAGING_RELEASE = "0.11.0"


class EditedCluster(ContainerCluster):
    def __init__(self, testbed: Testbed, **settings: object) -> None:
        super().__init__(testbed, 3, **settings)
        #: What the client has seen.
        self.result = ""
        self._sources: dict[str, Path] = {}

    @contextmanager
    def writing(self, further_urls: Sequence[str] = ()) -> Iterator[None]:
        """Run the client. Each write must reach a member, and must be there at the end."""
        self.wait_until_healthy()
        urls = [*self.list_client_urls(), *further_urls]
        client, log = self.folder / "out/demo/client", self.folder / "writes"
        with run_writer(self.testbed.network, client, log, urls) as writer:
            wait_for(lambda: writer.writes().acknowledged, what="a write commits", timeout=60)
            yield
        writes = writer.writes()
        self.result = str(writes)
        require(not writes.failed, f"writes have stopped: {writes}")
        self.imagegen("build --refresh")
        keys = set(self.etcdctl(f"get --prefix {PREFIX} --keys-only").split())
        require(keys >= {f"{PREFIX}{n}" for n in writes.acknowledged}, "a write is lost")

    @contextmanager
    def using_release(self, version: str) -> Iterator[None]:
        """Let the operator use a released version of imagegen."""
        if version not in self._sources:
            (folder := self.folder / version).mkdir()
            self._sources[version] = export(version, folder)
        self.source = self._sources[version]
        yield
        self.source = ROOT

    def using_damaging_release(self) -> AbstractContextManager[None]:
        return self.using_release(DAMAGING_RELEASE)

    def fail(self, command: str, kind: str) -> str:
        """Run a command that must end with this kind of error. Return that error's hint."""
        done = self.try_sh(f"imagegen {command}")
        require(done.returncode == 1 and kind in list_kinds(done.stderr), f"{command}: {done}")
        return done.stderr.rpartition("hint: ")[2]

    def refuse(self, command: str, kind: str = "members-would-reject") -> str:
        """Run a command that must fail without a restart of etcd. Return its hint."""
        before = self.read_everywhere("systemctl show --property=InvocationID etcd")
        hint = self.fail(command, kind)
        after = self.read_everywhere("systemctl show --property=InvocationID etcd")
        require(before == after and "IMAGEGEN_FORCE" not in hint, f"{command}: {hint}")
        return hint

    def read_everywhere(self, script: str) -> list[str]:
        return [machine.sh(script) for machine in self.machines]

    def follow(self, hint: str) -> None:
        """Run the commands in a hint that change the members."""
        commands = re.findall(r"imagegen (certs renew|apply|upgrade) (?:SPEC|cluster.yaml)", hint)
        require(bool(commands), f"no command in: {hint}")
        for command in commands:
            self.imagegen(f"{command} --ssh --yes")

    def compare(self) -> dict:
        return json.loads(self.imagegen("diff --ssh --json"))

    def list_remedies(self, kind: str) -> dict[str, str]:
        """Return the remedy for one kind of difference, by the member's name."""
        differences = self.compare()["differences"]
        return {item["member"]: item["remedy"] for item in differences if item["kind"] == kind}

    def check_no_differences(self) -> None:
        self.imagegen("diff --ssh --exit-code")
