"""Which machines get a member's keys. tests/real_etcd sends them over a real sshd."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.builder.build import build_cluster
from imagegen.documents import guest
from imagegen.inspection.member_documents import MemberDocuments
from imagegen.operations.member.send_keys import send_keys
from imagegen.rollout.events import Observer
from imagegen.rollout.runner import Rollout
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.ssh.ssh_errors import NotUpError
from tests.conftest import NOW
from tests.helpers.command import spec_of


class Machine:
    """A machine that waits for its keys, and records what it receives."""

    def __init__(self, member, seed: Path) -> None:
        self.member, self.refusals, self.received = member, 0, []
        self.files = dict(MemberDocuments.read("", (seed / "user-data").read_bytes()).files)

    def connect(self, say) -> None:
        self.refusals -= 1
        if self.refusals >= 0:
            raise NotUpError("Connection refused", where=self.member.name)

    def read_file(self, path: str) -> Iterator[bytes]:
        yield self.files.get(path, "").encode()

    def run(self, program: str, data: bytes, say) -> int:
        self.received += [data] if data else []
        return int(program.startswith("test -e"))


class Hosts(dict):
    def route(self, who):
        return who


@pytest.fixture
def rollout(tmp_path: Path) -> Rollout:
    (tmp_path / "c.yaml").write_text(spec_of("c") + "secrets: external\n")
    loaded = load_spec(tmp_path / "c.yaml", now=NOW)
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    built = build_cluster(loaded, options)
    seeds = built.directory / "members"
    hosts = Hosts({m.name: Machine(m, seeds / m.name) for m in built.cluster.members})
    clock = Mock(now=iter(range(1000)).__next__)
    return Rollout(Session(loaded, options), hosts, lambda _: Mock(clock=clock), Observer())


def read_keys(rollout: Rollout, name: str) -> set[bytes]:
    return {path.read_bytes() for path in rollout.options.output.glob(f"c/members/{name}/keys/*")}


def test_each_machine_gets_its_own_keys_once_it_is_up(rollout):
    rollout.hosts["c-1"].refusals = 3
    send_keys(rollout, wait=100)
    for name, machine in rollout.hosts.items():
        assert set(machine.received) == read_keys(rollout, name) != set()


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("/etc/imagegen/member.json", "booted from a seed with instance-id 'c-2-"),
        ("/etc/etcd/peer.pem", "does not match the member's key"),
    ],
)
def test_another_machine_gets_nothing(rollout, path, reason):
    first, second, _ = rollout.hosts.values()
    first.files[path] = second.files[path]
    with pytest.raises(ImagegenError, match=reason):
        send_keys(rollout, wait=100)
    assert not first.received
    assert second.received


def test_a_damaged_configuration_is_not_called_another_seed(rollout):
    rollout.hosts["c-1"].files[guest.CONFIG] = "{"
    with pytest.raises(ImagegenError, match="is damaged"):
        send_keys(rollout, wait=100)
    assert not rollout.hosts["c-1"].received


def test_a_machine_that_stays_down_is_reported(rollout):
    rollout.hosts["c-3"].refusals = 10_000
    with pytest.raises(ImagegenError, match="c-3: Connection refused"):
        send_keys(rollout, wait=10)


@pytest.mark.parametrize("lost_bytes", [0, 1])
def test_only_a_complete_key_is_installed(rollout, lost_bytes, tmp_path, monkeypatch):
    machine, folder = rollout.hosts["c-1"], tmp_path / "etcd"
    folder.mkdir()

    def run(program: str, data: bytes, say) -> int:
        if not data:
            return Machine.run(machine, program, data, say)
        command = ("sh", "-c", program.replace("/etc/etcd", str(folder)))
        return subprocess.run(command, input=data[: len(data) - lost_bytes], check=False).returncode

    monkeypatch.setattr(machine, "run", run)
    if lost_bytes:
        with pytest.raises(ImagegenError, match="cannot write"):
            send_keys(rollout, wait=100)
        assert not any(folder.iterdir())
    else:
        send_keys(rollout, wait=100)
        assert {path.read_bytes() for path in folder.iterdir()} == read_keys(rollout, "c-1")
        assert {path.stat().st_mode & 0o777 for path in folder.iterdir()} == {0o600}


def test_a_dry_run_sends_nothing(rollout):
    session = Session(rollout.loaded, replace(rollout.options, dry_run=True))
    send_keys(Rollout(session, rollout.hosts, rollout.who, Observer()), wait=100)
    assert not any(machine.received for machine in rollout.hosts.values())


def test_nothing_is_sent_if_the_seed_needs_a_program_of_another_version(rollout):
    machine = rollout.hosts["c-1"]
    config = json.loads(machine.files[guest.CONFIG])
    config["programs"] = [{"path": guest.PROGRAM, "sha256": "of another version"}]
    machine.files[guest.CONFIG] = json.dumps(config)
    with pytest.raises(ImagegenError, match="cannot recreate that file") as raised:
        send_keys(rollout, wait=0)
    assert not machine.received
    # A build replaces the files, so the hint offers it last.
    [problem] = raised.value.problems
    assert problem.hint.index("members/c-1/keys/") < problem.hint.index("imagegen build")
