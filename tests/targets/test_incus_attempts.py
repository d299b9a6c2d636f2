"""Incus's launch script uses nothing of an earlier attempt, and its ways out lead to the end."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.builder.sized_specs import BACKUP, build

SPEC = """\
cluster: demo
members: [{name: a, address: 10.0.0.11}]
network: {prefix: 24}
targets: [incus]
data_disk: {device: /dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_incus_data}
"""
#: Keeps each instance and volume as a file in the folder SERVER. The command in FAIL fails.
#: HOST is the instance's host in a cluster, on which its volumes must be.
CLIENT = r"""#!/bin/bash
set -eC
if [ -n "${FAIL:-}" ] && [[ $* == "$FAIL"* && $* != *--help ]]; then exit 9; fi
if [[ $* == "storage volume "@(create|import)* && $* != *--help ]]; then
  [[ $* =~ --target\ ([^ ]+) || -z ${HOST:-} ]] && [ "${BASH_REMATCH[1]}" = "${HOST:-}" ] || exit 8
fi
case $* in
  *--help) echo --type ;;
  list*) ls "$SERVER" ;;
  info*) test -e "$SERVER/$2" && echo "Location: ${HOST:-none}" ;;
  init*) cat >"$SERVER/$3" ;;
  delete*) rm "$SERVER/$2" ;;
  rename*) mv "$SERVER/$2" "$SERVER/$3" ;;
  "storage volume show"*) test -e "$SERVER/$5" ;;
  "storage volume create"*) : >"$SERVER/$5" ;;
  "storage volume import"*) cat "$5" >"$SERVER/$6" ;;
  "storage volume delete"*) rm "$SERVER/$5" ;;
  "storage volume rename"*) mv "$SERVER/$5" "$SERVER/$6" ;;
esac
"""


@pytest.fixture(scope="module")
def builds(tmp_path_factory) -> tuple[Path, Path]:
    """Return the member's folder of one build, and of one with another address and backups."""
    folder = tmp_path_factory.mktemp("incus")
    member = folder / "out/demo/members/a"
    assert build(folder, SPEC, "--secrets", "split").status == 0
    first = shutil.copytree(member, folder / "first")
    changed = SPEC.replace("10.0.0.11", "10.0.0.42") + BACKUP
    assert build(folder, changed, "--new-cluster", "--offline", "--force").status == 0
    return first, member


class Server:
    """Runs commands with a stand-in for LXD's client, whose name differs from the default."""

    def __init__(self, folder: Path) -> None:
        self.state = folder / "state"
        self.state.mkdir()
        (folder / "lxc").write_text(CLIENT)
        (folder / "lxc").chmod(0o755)
        self._variables = {"PATH": f"{folder}:{os.environ['PATH']}", "SERVER": str(self.state)}

    def launch(
        self, member: Path, fail: str = "", host: str = ""
    ) -> subprocess.CompletedProcess[str]:
        variables = self._variables | {"CLIENT": "lxc", "IMAGE": "image"}
        variables |= {"FAIL": fail, "HOST": host}
        command = ("bash", member / "incus/launch")
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    def follow(self, failed: subprocess.CompletedProcess[str]) -> None:
        """Run the commands that a failed launch has printed."""
        commands = re.findall(r"(?m)^  (.*)", failed.stderr)
        assert failed.returncode != 0
        assert commands, failed.stderr
        subprocess.run(("bash", "-ec", "\n".join(commands)), env=self._variables, check=True)

    def read(self, pattern: str) -> list[bytes]:
        return [path.read_bytes() for path in self.state.glob(pattern)]

    def assert_has(self, member: Path) -> None:
        assert self.read("a") == [(member / "incus/instance.yaml").read_bytes()]
        assert self.read("a-keys") == [(member / "keys.iso").read_bytes()]
        assert self.read("a-data") == [b""]


@pytest.mark.parametrize(
    ("step", "has_uploaded_keys"),
    [
        ("config get", False),
        ("storage volume create", False),
        ("storage volume import", False),
        ("config device add a keys", True),
        ("start", True),
    ],
)
def test_a_failed_launch_prints_how_to_try_again(step, has_uploaded_keys, builds, tmp_path):
    first, second = builds
    server = Server(tmp_path)
    failed = server.launch(first, fail=step)
    assert failed.returncode == 9
    assert bool(server.read("a-keys")) is has_uploaded_keys
    server.follow(failed)
    assert not any(server.read("*"))
    done = server.launch(second)
    assert (done.returncode, done.stderr) == (0, "")
    server.assert_has(second)


def test_an_instance_that_this_run_did_not_create_is_not_named_for_deletion(builds, tmp_path):
    server = Server(tmp_path)
    (server.state / "a").write_text("data")
    failed = server.launch(builds[0], fail="list")
    assert failed.returncode != 0
    assert "delete" not in failed.stderr


def test_an_instance_is_found_while_its_host_is_down(builds, tmp_path):
    server = Server(tmp_path)
    (server.state / "a").write_text("data")
    assert "instance a already exists" in server.launch(builds[0], fail="info").stderr


def test_the_volumes_are_created_on_the_instances_host(builds, tmp_path):
    server = Server(tmp_path)
    assert server.launch(builds[0], host="host2").returncode == 0
    server.assert_has(builds[0])


def test_the_ways_out_keep_an_earlier_instance_and_its_data(builds, tmp_path):
    first, second = builds
    server = Server(tmp_path)
    server.launch(first, fail="start")
    (server.state / "a-data").write_text("data")
    (server.state / "a-data-old").write_text("older data")
    for _ in ("instance", "keys", "data"):
        server.follow(server.launch(second))
    assert server.launch(second).returncode == 0
    server.assert_has(second)
    assert server.read("a-old-*") == [(first / "incus/instance.yaml").read_bytes()]
    assert sorted(server.read("a-data-old*")) == [b"data", b"older data"]
