"""A new version of imagegen alone fails no build and no CI job, but a changed spec is noticed."""

import pytest

from imagegen import __version__
from tests.fixtures.older import NOW, put_in_place
from tests.helpers.command import Run, append, edit, tree
from tests.helpers.git import commit_and_clone
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section
from tests.operations.logins.team import ME

DIFF = ("diff", "--exit-code", "--ignore-output", "--now", NOW)
SPEC = "cluster: c\nmembers: [{name: a, address: 192.0.2.11}]\n"
SITE = "extra_user_data: {bootcmd: [echo early], runcmd: [echo late]}\n"
RELEASE = install_section("3.6.18")
RHEL = f"{SPEC}distribution: rhel-10\nnetwork: {{prefix: 24}}\n{RELEASE}"


@pytest.mark.parametrize("version", ["0.8.0"])
@pytest.mark.parametrize("layout", ["separate", "shared"])
def test_the_job_turns_red_only_for_a_changed_spec(version, layout, tmp_path):
    job = commit_and_clone(
        put_in_place(version, layout, tmp_path / "team").folder, tmp_path / "job"
    )
    run = Run(*DIFF, cwd=job)
    assert (run.status, "other-version" in list_kinds(run.err)) == (0, True), run.out
    append(job / "cluster.yaml", "etcd: {auto_compaction: 2h}\n")
    store = tree(job / "pki/older")
    assert Run("build", "--frozen-store", "--now", NOW, cwd=job).status == 0
    assert tree(job / "pki/older") == store
    run = Run(*DIFF, cwd=job)
    assert (run.status, "by hand" in run.out) == (2, False)


def test_a_new_command_is_noticed_with_an_older_store(tmp_path):
    put_in_place("0.7.0", "lab", tmp_path)
    append(tmp_path / "cluster.yaml", SITE)
    run = Run(*DIFF, cwd=tmp_path)
    assert (run.status, "user-data runcmd" in run.out) == (2, True)
    assert "unknown whether your `bootcmd`" in run.err


def test_the_next_version_notices_a_changed_bootcmd(tmp_path):
    (tmp_path / "cluster.yaml").write_text(SPEC + SITE)
    assert Run("build", "--now", NOW, cwd=tmp_path).status == 0
    edit(tmp_path / "pki/c/build.json", f'"{__version__}"', '"0.7.9"')
    assert Run(*DIFF, cwd=tmp_path).status == 0
    edit(tmp_path / "cluster.yaml", "early", "first")
    assert Run(*DIFF, cwd=tmp_path).status == 2


def test_other_steps_of_first_boot_for_keys_and_users_are_not_an_edit(tmp_path):
    more = f"ssh_authorized_keys: [{ME}]\nauthentication: true\n"
    (tmp_path / "cluster.yaml").write_text(SPEC + SITE + RELEASE + more)
    assert Run("build", "--now", NOW, cwd=tmp_path).status == 0
    record = tmp_path / "pki/c/build.json"
    edit(record, f'"{__version__}"', '"0.13.0"')
    edit(record, 'adds_ssh_keys\\": true', 'adds_ssh_keys\\": false')
    edit(record, '"operator', '"user')
    assert Run(*DIFF, cwd=tmp_path).status == 0


@pytest.mark.parametrize(("target", "status"), [("ec2", 0), ("nocloud-iso", 1)])
def test_a_nic_needs_a_name_only_if_network_config_is_delivered(target, status, tmp_path):
    (tmp_path / "cluster.yaml").write_text(f"{RHEL}targets: [{target}]\nsecrets: external\n")
    for command in ("check", "build"):
        run = Run(command, cwd=tmp_path)
        assert run.status == status, run.err


def test_a_build_advises_only_the_steps_that_are_left(tmp_path):
    put_in_place("0.7.0", "lab", tmp_path)
    build = ("build", "--force", "--now", NOW)
    assert "imagegen apply" in Run(*build, "--dry-run", cwd=tmp_path).err
    assert Run("apply", "--now", NOW, cwd=tmp_path).status == 0
    run = Run(*build, cwd=tmp_path)
    assert "other-version" in list_kinds(run.err)
    assert "imagegen apply" not in run.err
    assert "imagegen build" not in run.err
