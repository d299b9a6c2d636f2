"""What first boot reports while etcd starts, and how it continues after a refusal."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.firstboot import steps
from tests.on_member.firstboot.surroundings import (
    Restarted,
    read_console,
    read_result,
    write,
    write_wal,
)


@pytest.fixture
def probe(monkeypatch):
    monkeypatch.setattr(steps, "probe", probe := Mock(return_value=("a member", "")))
    return probe


@pytest.mark.parametrize("alarm", ["", "NOSPACE"])
@pytest.mark.parametrize("warning", ["", "small disk"])
def test_the_result_of_a_healthy_member(config, progress, probe, monkeypatch, alarm, warning):
    probe.return_value = "a member", alarm
    monkeypatch.setattr(steps, "describe_small_disk", lambda _: warning)
    write(config, config["gate"])
    progress.report("refused", "the wrong disk was attached")
    before = float(Path("/proc/uptime").read_text().split()[0])
    steps.follow(config, progress)
    result = read_result(config)
    assert (result["state"], result.get("alarm", "")) == ("healthy", alarm)
    assert warning in result["reason"]
    assert before <= result["uptime_seconds"] <= float(Path("/proc/uptime").read_text().split()[0])


@pytest.mark.parametrize(("step", "is_shown"), [("start", True), ("start-check", False)])
def test_the_units_state_does_not_hide_the_start_check(
    config, progress, probe, programs, step, is_shown
):
    Progress(config, step).report("waiting", "for the others")
    programs.answer("systemctl show", (0, "ActiveState=failed\nResult=exit-code\nExecMainStatus=7"))
    probe.side_effect = [NotYetError("refused"), ("a member", "")]
    steps.follow(config, progress)
    assert ("exit status 7" in read_console(config)) is is_shown


@pytest.mark.parametrize(("source", "is_disk"), [("NoCloud /dev/sr0", True), ("Ec2", False)])
def test_a_scrub_deletes_only_copies_of_the_keys(config, progress, probe, source, is_disk):
    kept = [write(config, "var/lib/cloud/instance/datasource", source)]
    kept.append(write(config, "run/cloud-init/result.json"))
    copies = [
        write(config, "var/lib/cloud/obj.pkl"),
        write(config, "run/cloud-init/a", "PRIVATE KEY"),
    ]
    steps.follow(config | {"after_boot": "scrub"}, progress)
    assert [path for path in (*kept, *copies) if path.exists()] == kept
    assert ("detach" in read_result(config)["hint"]) is is_disk


@pytest.mark.parametrize("step", [steps.run, steps.follow])
def test_a_refused_member_answers_until_its_data_returns(
    config, progress, probe, clock, monkeypatch, step
):
    monkeypatch.setattr(steps, "PeerPort", port := Mock())
    progress.report("refused", "it ran before")
    clock.events = [lambda: write_wal(config)]
    with pytest.raises(Restarted):
        step(config, progress)
    port.return_value.open.assert_called_once()
    assert read_result(config)["state"] == "waiting"
