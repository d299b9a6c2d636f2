"""imagegen.ssh.processes: connections end, whatever state their ssh is in."""

import signal
import subprocess
import sys
from threading import Thread
from unittest.mock import Mock

import pytest

from imagegen.rollout.hosts import SshHost
from imagegen.ssh import processes
from imagegen.ssh.root_process import RootProcess
from imagegen.ssh.ssh_connection import SshConnection
from imagegen.ssh.ssh_login import SshLogin


@pytest.fixture(autouse=True)
def _short_timeout(monkeypatch):
    monkeypatch.setattr(processes, "STOP_TIMEOUT", 0.1)


def press_ctrl_c_during_poll(process: subprocess.Popen) -> None:
    """Interrupt `poll` just after it has taken its lock."""

    def interrupt(_frame, event, function):
        if event == "c_return" and function.__name__ == "acquire":
            raise KeyboardInterrupt

    sys.setprofile(interrupt)
    try:
        process.poll()
    except KeyboardInterrupt:
        return
    finally:
        sys.setprofile(None)
    process.kill()
    pytest.skip("`poll` of this Python cannot be interrupted there")


@pytest.mark.parametrize("kind", ["connection", "lock"])
def test_closing_does_not_hang_after_ctrl_c(kind, small_cluster, tmp_path):
    owner = SshConnection("a", SshLogin(host="a"), tmp_path / "control", Mock())
    if kind == "lock":
        owner = SshHost(small_cluster.members[0], owner, "", Mock())
        connection = Mock(compose_command=lambda: ("sh", "-c", "exec sleep 600"))
        owner._process = RootProcess(connection, "lock", None)
        press_ctrl_c_during_poll(owner._process._ssh)
    else:
        owner._process = subprocess.Popen(("sleep", "600"))
        press_ctrl_c_during_poll(owner._process)

    closing = Thread(target=owner.close, daemon=True)
    closing.start()
    closing.join(60)

    assert not closing.is_alive()


def test_a_process_that_ignores_the_request_is_killed():
    command = ("sh", "-c", 'trap "" TERM; echo ready; exec sleep 600')
    process = subprocess.Popen(command, stdout=subprocess.PIPE)
    process.stdout.readline()

    processes.stop_process(process)

    assert process.wait(60) == -signal.SIGKILL
    assert process.stdout.closed
