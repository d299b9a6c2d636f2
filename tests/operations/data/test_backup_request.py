"""`imagegen backup now` creates a repository only if no member has seen one."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from imagegen.base.problems import ProblemsError
from imagegen.documents.shell_scripts import compose_shell_program
from imagegen.health.cluster_state import ClusterState
from imagegen.on_member.timers.backup_run import BackupRun
from imagegen.on_member.timers.backup_tools import BackupError
from imagegen.operations.data.backup_request import request_backup
from tests.conftest import make_cluster
from tests.health.builders import SPEC
from tests.helpers.guest_root import GuestRoot

RELEASED_NEW = (
    "repository: it does not exist yet; to create it, run: imagegen backup now SPEC --ssh"
)
WITH_BACKUP = f"{SPEC}backup: {{repository: 'rest:http://b/', password_file: word}}\n"
GONE = "gone: the repository is gone"


@pytest.mark.parametrize(("last_answer", "creations"), [(RELEASED_NEW, 1), (GONE, 0), ("", 0)])
def test_who_creates_the_repository(last_answer, creations, tmp_path):
    todays_program = BackupRun({"is_local": False, "cluster_id": "1"}, tmp_path, Mock(read_id=str))
    with pytest.raises(BackupError) as new:
        todays_program.open_repository(may_create=False)
    cluster = make_cluster(WITH_BACKUP)
    names, requests = [member.name for member in cluster.members], []

    def create_host(answer: str) -> SimpleNamespace:
        def run(command: str, say) -> int:
            requests.append(command.splitlines()[0].split()[-1])
            say(answer)
            return int(requests[-1] == "now")

        return SimpleNamespace(connect=lambda _: None, run=run)

    rollout = SimpleNamespace(
        expected=SimpleNamespace(cluster=cluster),
        hosts=dict.fromkeys(names, create_host(str(new.value)))
        | {names[-1]: create_host(last_answer)},
        probe=lambda: ClusterState(cluster_id=1, probes=()),
        report=lambda *_: None,
    )
    with nullcontext() if creations else pytest.raises(ProblemsError) as caught:
        request_backup(rollout)
    if last_answer == GONE:  # the others would advise the command that has just failed
        assert [problem.what for problem in caught.value.problems] == [GONE]
    assert requests == ["now"] * len(names) + ["start-over"] * creations


@pytest.mark.parametrize(("start_over", "asked"), [(False, 1), (True, 3)])
def test_one_backup_is_enough_but_all_members_must_start_over(start_over, asked):
    host = Mock(**{"run.return_value": 0})
    rollout = Mock(
        hosts=dict.fromkeys("abc", host), probe=lambda: ClusterState(cluster_id=1, probes=())
    )
    rollout.expected.cluster = make_cluster(WITH_BACKUP)
    request_backup(rollout, start_over=start_over)
    assert host.run.call_count == asked


def test_the_member_that_creates_the_repository_is_asked_first_even_as_the_leader():
    rollout = Mock(hosts={name: Mock(**{"run.return_value": 0}) for name in "abc"})
    rollout.expected.cluster = make_cluster(WITH_BACKUP)
    rollout.probe().put_leader_last.return_value = ["b", "c", "a"]
    request_backup(rollout)
    assert [name for name, host in rollout.hosts.items() if host.run.called] == ["a"]


def test_a_denied_snapshot_names_the_command_that_creates_the_user():
    def run(_command, say):
        say('etcd: {"level":"warn","error":"rpc error"} Error: etcdserver: permission denied')
        return 1

    rollout = Mock(hosts={"a": Mock(run=run)})
    rollout.expected.cluster = make_cluster(WITH_BACKUP)
    rollout.probe().put_leader_last.return_value = ["a"]
    with pytest.raises(ProblemsError) as caught:
        request_backup(rollout)
    assert "`imagegen auth apply SPEC --ssh`" in caught.value.problems[0].hint


@pytest.mark.parametrize("cause", ["repository: restic: MakeBucket: Access Denied", "disk: full"])
def test_errors_do_not_advise_the_command_that_has_failed(cause):
    answers = iter([cause, RELEASED_NEW, RELEASED_NEW])

    def run(_command, say):
        say(next(answers))
        return 1

    rollout = Mock(hosts=dict.fromkeys("abc", Mock(run=run)))
    rollout.expected.cluster = make_cluster(WITH_BACKUP)
    rollout.probe().put_leader_last.return_value = ["a", "b", "c"]
    with pytest.raises(ProblemsError) as caught:
        request_backup(rollout)
    assert [problem.what for problem in caught.value.problems] == [cause]


@pytest.mark.parametrize(
    ("result", "time", "status"), [("yes", "7", 0), ("no", "7", 1), ("no", "0", 0)]
)
def test_a_unit_that_systemd_has_skipped_is_a_failure(tmp_path, result, time, status):
    machine = GuestRoot(tmp_path)
    machine.write("/backup", "#!/bin/sh\n# start-over\n").chmod(0o755)
    machine.add_program(
        "systemctl", f'case "$*" in *Result*) echo {result};; *) echo {time};; esac'
    )
    done = machine.run(compose_shell_program("request-backup", "./backup", "now"))
    assert done.returncode == status, done
