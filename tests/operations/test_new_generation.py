"""What the commands say when a running member is to get, or has got, another seed."""

from unittest.mock import Mock

import pytest

from imagegen.operations.reboot import _REBOOTING, _reboot
from imagegen.ssh.ssh_errors import NEW_HOST_KEY, SshError
from tests.harness.simulation.operator import DIFF, STATUS
from tests.helpers.command import edit


def test_the_build_names_the_member_that_must_reboot(simulated):
    simulated.imagegen(*STATUS)
    edit(simulated.path, "name: b,", "name: b, generation: 2,")
    output = simulated.imagegen("build", "--force")
    assert "Give b its new seed" in output
    assert "new SSH host keys" in output
    assert "does not affect the running members" not in output


def test_a_reboot_does_not_wait_for_the_old_host_key():
    host = Mock(run=lambda _, say: say(_REBOOTING) or 0)
    host.connect.side_effect = [SshError("Connection refused"), SshError(NEW_HOST_KEY)]
    with pytest.raises(SshError, match=NEW_HOST_KEY):
        _reboot(Mock(hosts={"a": host}, clock=Mock(now=lambda: 0)), "a", print)


def test_diff_reports_members_that_keep_the_old_cluster(simulated):
    simulated.imagegen("build", "--new-cluster", "--offline", "--force")
    assert "has the data of cluster" in simulated.imagegen(*DIFF, status=2)
