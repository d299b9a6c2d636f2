"""No account keeps a key with fewer limits than the spec gives it, and no dead line is written."""

import json

import pytest

from imagegen.on_member.common.ssh_key_files import AGENT_MARK
from tests.helpers.kinds import list_kinds
from tests.operations.edits.operator import APPLY
from tests.operations.logins.team import ANN, BOB, ME, Team

OPEN_ROOT = {"extra_user_data": {"disable_root": False}}
LIMITED = f'from="192.0.2.7" {ANN}'


@pytest.mark.sampled(1)
@pytest.mark.parametrize("options", ['from="192.0.2.7"', 'restrict,command="a"', "cert-authority"])
def test_roots_open_copy_from_an_earlier_seed_is_reported_and_removed(options, tmp_path):
    team = Team(tmp_path, ssh_authorized_keys=[ME, f"{options} {ANN}"], **OPEN_ROOT)
    assert (team.read("root"), team.list_differences()) == ([ME], [])
    team.add_by_hand("root", ANN)
    assert len(team.list_differences("ssh-key")) == 3
    team.run(APPLY)
    assert (team.read("root"), team.list_differences()) == ([ME], [])


def test_root_keeps_a_copy_with_the_same_limits(tmp_path):
    team = Team(tmp_path, ssh_authorized_keys=[ME, LIMITED], **OPEN_ROOT)
    team.add_by_hand("root", LIMITED)
    assert team.list_differences() == []


def test_root_as_the_login_gets_the_options_back(tmp_path):
    team = Team(tmp_path, ssh_authorized_keys=[ME, LIMITED], ssh={"user": "root"}, **OPEN_ROOT)
    assert sorted(team.read("root")) == [LIMITED, ME]
    for machine in team.machines:
        machine.locate("root").write_text(f"{ME}\n{ANN}\n")
    team.run(APPLY)
    assert team.read("root") == [ME, LIMITED]


def give_by_site(team):
    team.spec["extra_user_data"] = {"ssh_authorized_keys": [ANN]}
    team.add_by_hand("debian", ANN)
    return "debian"


def give_by_platform(team):
    data = json.dumps({"v1": {"public_ssh_keys": [ANN]}}).encode()
    for name in team.cluster.names:
        team.cluster[name].write("/run/cloud-init/instance-data-sensitive.json", data)
    team.add_by_hand("debian", ANN)
    return "debian"


def give_by_agent(team):
    team.add_by_hand("debian", AGENT_MARK, ANN)
    return "debian"


def give_by_hand(team):
    team.add_by_hand("other", ANN)
    return "other"


@pytest.mark.sampled(1)
@pytest.mark.parametrize("give", [give_by_site, give_by_platform, give_by_agent, give_by_hand])
def test_a_copy_of_somebody_else_is_reported_and_stays(give, tmp_path):
    team = Team(tmp_path, ssh_authorized_keys=[ME, LIMITED])
    account = give(team)
    differences = team.list_differences("ssh-key")
    assert ["fewer limits" in item["what"] for item in differences] == [True] * 3
    assert "ssh-key-stays" in list_kinds(team.run(APPLY, status=1))
    assert ANN in team.read(account)


@pytest.mark.parametrize("dead", [f"no-port-forward {BOB}", f"no-port-forward {ME}"])
def test_a_line_that_cannot_log_in_does_not_keep_another_key(dead, tmp_path):
    team = Team(tmp_path)
    is_own = dead.endswith(ME)
    output = team.apply(*[ME] * (not is_own), dead, status=int(is_own))
    assert (team.read(), "no differences" in output) == ([ME], False)
    team.apply(ME, BOB)
    assert team.read() == [ME, BOB]


def test_a_key_of_the_spec_does_not_depend_on_googles_agent(tmp_path):
    team = Team(tmp_path)
    team.add_by_hand("debian", AGENT_MARK, BOB, AGENT_MARK, ANN)
    team.apply(ME, BOB)
    assert team.read() == [ME, BOB, AGENT_MARK, BOB]


def test_an_edit_of_a_restricted_key_is_for_apply(tmp_path):
    team = Team(tmp_path, ssh_authorized_keys=[ME, LIMITED])
    team.spec["ssh_authorized_keys"] = [ME, f"no-pty {BOB}"]
    output = team.run("diff")
    assert ("for running members: imagegen apply" in output, "user-data user" in output) == (
        True,
        False,
    )
