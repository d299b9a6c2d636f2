"""The exit status and the result for each way in which a command of first boot ends."""

import json
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.start_errors import RefusedError, StrangeDataError
from imagegen.on_member.firstboot import firstboot
from tests.on_member.firstboot.surroundings import read_result, write


@pytest.fixture
def run(config, clock, monkeypatch):
    def run(*words):
        path = write(config, "member.json", json.dumps(config))
        monkeypatch.setattr("sys.argv", ["firstboot", *words, f"--config={path}"])
        return firstboot.main()

    umask = os.umask(0o077)
    yield run
    assert os.umask(umask) == 0o022


@pytest.mark.parametrize(
    ("error", "status", "state"),
    [
        (None, 0, None),
        (RefusedError("ran before"), 1, "refused"),
        (StrangeDataError("wrong disk"), 1, "refused"),
        (FailedError("not mounted"), 255, "failed"),
        (KeyError("a bug"), 255, "failed"),
    ],
)
def test_only_lost_data_keeps_etcd_off_at_later_boots(
    config, run, monkeypatch, error, status, state
):
    gate = write(config, config["gate"])
    monkeypatch.setattr(firstboot, "start_check", Mock(side_effect=error))
    assert (run("start-check"), read_result(config).get("state")) == (status, state)
    assert gate.exists() is not isinstance(error, RefusedError)


def test_first_boot_runs_again_on_a_member_that_has_lost_its_data(config, run, programs):
    write(config, config["finished"])
    assert run("start-check") == 1
    assert not Path(config["finished"]).exists()
    assert programs.calls == [f"systemctl start --no-block {firstboot.UNIT}"]


def test_without_takes_one_name(config, run, monkeypatch):
    monkeypatch.setattr(firstboot, "skip_member", skip := Mock(return_value=0))
    for names in ([], ["c-2", "c-3"]):
        with pytest.raises(SystemExit):
            run("without", *names)
    assert run("without", "c-2") == 0
    skip.assert_called_once_with(config, "c-2")
