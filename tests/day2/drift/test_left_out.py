"""`apply` and `diff --ssh` say what running members do not get."""

import shutil

import pytest

from imagegen.documents.templates import Templates
from tests.conftest import TEMPLATES
from tests.harness.simulation.operator import APPLY, BUILD, DIFF, QUOTA, REVOKE, SSH
from tests.helpers.command import append
from tests.helpers.kinds import list_kinds
from tests.output.sized_specs import SMALL


@pytest.mark.parametrize(
    ("setting", "subject"),
    [
        (SMALL.splitlines()[-1], "ssh_authorized_keys"),
        ("extra_user_data: {runcmd: [date]}", "runcmd"),
        ("extra_user_data: {write_files: [{path: /etc/motd, content: hello}]}", "/etc/motd"),
        ("install: {extra_packages: [jq]}", "install"),
    ],
    ids=["key", "command", "file", "package"],
)
def test_a_change_for_first_boot_is_named(simulated, setting, subject):
    append(simulated.path, setting)
    for command in (DIFF, APPLY):
        assert f"{subject}. Only new machines get that" in simulated.imagegen(*command)


def test_changes_that_members_get_are_not_named(simulated):
    simulated.imagegen(*REVOKE, *SSH)
    append(simulated.path, f"{QUOTA}renewal: {{}}\n")
    plan = simulated.try_imagegen(*APPLY, "--ssh", typed="n\n")
    assert "only-new-machines" not in list_kinds(plan.stderr)
    assert "restarts etcd on a, b, c" in plan.stdout
    assert "Not compared" in plan.stdout


@pytest.mark.parametrize("is_older", [False, True])
def test_a_changed_unit_is_a_warning_also_after_a_build(simulated, monkeypatch, is_older):
    if is_older:
        monkeypatch.setattr("imagegen.day2.drift.units.__version__", "99.0.0")
    simulated.imagegen("status")
    (simulated.folder / "own").mkdir()
    shutil.copy(TEMPLATES / "etcd-dropin.conf.j2", simulated.folder / "own")
    append(simulated.folder / "own/etcd-dropin.conf.j2", "MemoryMax=3G\n")
    append(simulated.path, "templates: own\n")
    simulated.imagegen(*BUILD)
    for command in (DIFF, (*APPLY, "--ssh", "--dry-run")):
        output = simulated.imagegen(*command)
        assert output.count("from that of a new machine in MemoryMax\n") == 3
        assert "no differences" not in output


def test_a_line_from_a_new_version_is_not_a_warning(simulated, monkeypatch):
    render = Templates.render

    def render_newer(templates, name, **values):
        return render(templates, name, **values) + ("Nice=-5\n" if "etcd-dropin" in name else "")

    monkeypatch.setattr(Templates, "render", render_newer)
    assert "outdated-unit" in list_kinds(simulated.imagegen(*DIFF))
    monkeypatch.setattr("imagegen.day2.drift.units.__version__", "99.0.0")
    assert not list_kinds(simulated.imagegen(*DIFF))
