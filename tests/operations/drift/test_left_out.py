"""`diff --ssh` says what running members do not get."""

import shutil

import pytest

from imagegen.documents.templates import Templates
from tests.conftest import TEMPLATES
from tests.harness.simulation.operator import APPLY, BUILD, DIFF, QUOTA, REVOKE, SSH
from tests.helpers.command import append, edit
from tests.helpers.kinds import list_kinds

NTP = "ntp: {servers: [192.0.2.1]}\n"


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("setting", "subject"),
    [
        ("users: [{name: ops}]", "users"),
        ("extra_user_data: {runcmd: [date]}", "extra_user_data"),
        ("extra_user_data: {write_files: [{path: /etc/motd, content: hello}]}", "extra_user_data"),
        ("install: {extra_packages: [jq]}", "install.extra_packages"),
    ],
    ids=["account", "command", "file", "package"],
)
def test_an_edit_for_first_boot_outlasts_the_build(simulated, setting, subject):
    append(simulated.path, setting)
    assert "only-new-machines" not in list_kinds(simulated.imagegen(*APPLY, *SSH))
    simulated.imagegen("build", "--refresh")
    [note] = list_notes(simulated)
    assert "a, b, c: " in note
    assert f": {subject}." in note


def list_notes(simulated) -> list[str]:
    lines = simulated.imagegen(*DIFF).splitlines()
    return [line for line in lines if "only-new-machines" in line]


def test_the_note_ends_when_a_member_has_a_seed_with_the_edit(simulated):
    simulated.imagegen("status")
    append(simulated.path, NTP)
    edit(simulated.path, "name: a,", "name: a, generation: 2,")
    simulated.imagegen(*BUILD)
    assert "a, b, c: " in list_notes(simulated)[0]

    simulated.install_seeds("a").power_off("b")
    simulated.replace_machine("b")
    assert "]: c: " in list_notes(simulated)[0]


@pytest.mark.parametrize("has_booted", [True, False])
def test_a_new_member_has_the_seed_that_was_written_before_its_boot(simulated, has_booted):
    replace = ("member", "replace", "cluster.yaml", "b")
    simulated.power_off("b")
    simulated.imagegen(*replace)
    append(simulated.path, NTP)
    if not has_booted:
        simulated.imagegen(*replace)
    simulated.etcd.boot(simulated.load_model().members[1])
    simulated.install_seeds("b").etcd.pass_time(30)
    simulated.imagegen(*replace)
    assert ("a, b, c: " if has_booted else "a, c: ") in list_notes(simulated)[0]


def test_nothing_is_said_of_a_seed_without_a_record(simulated):
    received = simulated.pki / "made/received.json"
    received.write_text(received.read_text().replace('"seeds"', '"unknown to this version"'))
    append(simulated.path, NTP)
    assert not list_notes(simulated)


def test_changes_that_members_get_are_not_named(simulated):
    simulated.imagegen(*REVOKE, *SSH)
    append(simulated.path, f"{QUOTA}renewal: {{}}\n")
    assert "only-new-machines" not in list_kinds(simulated.imagegen(*DIFF, status=2))


@pytest.mark.slow
@pytest.mark.parametrize("is_older", [False, True])
def test_a_changed_unit_is_a_warning_also_after_a_build(simulated, monkeypatch, is_older):
    if is_older:
        monkeypatch.setattr("imagegen.operations.drift.units.__version__", "99.0.0")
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
    monkeypatch.setattr("imagegen.operations.drift.units.__version__", "99.0.0")
    assert not list_kinds(simulated.imagegen(*DIFF))
