"""Interrupt each kind of run after its first member, do something else, and continue."""

import json
import re
import signal
from collections.abc import Iterator
from itertools import islice

import pytest

from imagegen.store.links import remove_path
from tests.harness.namespaces.cluster import booted
from tests.harness.waiting import eventually
from tests.helpers.releases import real_archive
from tests.real_etcd.rollouts import Rollouts, allow_reboots
from tests.real_etcd.specs import spec_with

#: One process runs all these tests, because they share a cluster.
pytestmark = [pytest.mark.etcd, pytest.mark.xdist_group("interrupted")]


@pytest.fixture(scope="module")
def rollouts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rollouts]:
    folder = tmp_path_factory.mktemp("site")
    with booted(spec_with(real_archive(folder, "3.6")[0]), "3.6", folder, folder) as cluster:
        for member in cluster.booted_members:
            allow_reboots(member)
        yield Rollouts(cluster, folder)


def read_status(rollouts: Rollouts) -> list[dict[str, str]]:
    """Return the problems, except a slow disk, which depends on the load of the host."""
    done = rollouts.cluster.try_imagegen("status", "cluster.yaml", "--json", "--wait", "5m")
    assert done.returncode == 0, done.stdout + done.stderr
    return [item for item in json.loads(done.stdout)["problems"] if item["kind"] != "slow-disk"]


@pytest.mark.parametrize(
    "command", ["apply --restart", "certs renew --new-keys", "reboot", "upgrade"]
)
def test_a_run_continues_after_status_and_another_change(rollouts: Rollouts, command: str) -> None:
    """Each member restarts exactly once, and no write fails."""
    known_kinds = {problem["kind"] for problem in read_status(rollouts)}
    if command == "upgrade":
        rollouts.spec.write_text(spec_with(real_archive(rollouts.folder, "3.7")[0]))
    before = len(rollouts.list_restarts())
    with rollouts.cluster.written_to() as writer:
        arguments = (*command.split(), "cluster.yaml")
        with rollouts.ssh.start_imagegen(*arguments, cwd=rollouts.folder) as process:
            assert process.stdout
            first = next(line for line in process.stdout if ": done" in line)
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=600)
        for path in rollouts.cluster.output.iterdir():
            if path.name != "client":  # the writer needs it
                remove_path(path)

        unfinished, *others = read_status(rollouts)
        assert unfinished["kind"] == "unfinished-run"
        saved = json.loads((rollouts.folder / "pki/small/runs.json").read_text())
        assert saved["runs"][0]["finished"] == [first.partition(":")[0]]
        [suggested] = re.findall("imagegen .*", unfinished["hint"])
        symptoms = [problem for problem in others if problem["kind"] not in known_kinds]
        assert all(problem["hint"].endswith(suggested) for problem in symptoms), symptoms
        assert symptoms or command in ("apply --restart", "reboot")

        rollouts.run("apply", "cluster.yaml")
        assert read_status(rollouts)[0]["what"] == unfinished["what"]
        rollouts.run(*suggested.replace("SPEC", "cluster.yaml").split()[1:-1])
    assert not writer.writes().failed
    restarted = [name for _, _, name in rollouts.list_restarts()[before:]]
    assert sorted(restarted) == sorted(rollouts.cluster.names)
    assert {problem["kind"] for problem in read_status(rollouts)} <= known_kinds


@pytest.mark.full
def test_status_closes_a_run_that_was_killed_during_its_last_restart(tmp_path) -> None:
    spec = f"{spec_with(real_archive(tmp_path, '3.6')[0])}authentication: true\n"
    with booted(spec, "3.6", tmp_path, tmp_path) as cluster:
        rollouts = Rollouts(cluster, tmp_path)
        renew = ("certs", "renew", "cluster.yaml", "--new-keys")
        status = ("status", "cluster.yaml", "--wait", "5m")
        with rollouts.ssh.start_imagegen(*renew, cwd=tmp_path) as process:
            restarts = (line for line in process.stdout if ": restarting" in line)
            assert len(list(islice(restarts, 3))) == 3
            process.kill()

        def has_finished() -> bool:
            output = rollouts.ssh.imagegen(*status, cwd=tmp_path, yes=False)
            return "unfinished-run" not in output

        assert "unfinished-run" in {problem["kind"] for problem in read_status(rollouts)}
        eventually(has_finished, "status --ssh sees the last member's stamp")
        assert "unfinished-run" not in {problem["kind"] for problem in read_status(rollouts)}
