"""The commands that an administrator reads in user-data are those that the member runs."""

import pytest

from imagegen.documents import guest
from imagegen.documents.templates import export_templates
from imagegen.on_member.scripts.migration import FIRST_BOOT_SCRIPTS
from tests.documents.rendered import documents, files_in, files_of
from tests.harness.loopback.members import Member, run_until, write
from tests.harness.waiting import eventually
from tests.helpers.command import Run, edit, spec_of
from tests.helpers.quotations import not_prose

SCRIPTS = {"install": guest.INSTALL_SCRIPT, "start": guest.START_SCRIPT}


@pytest.mark.parametrize("document", ["user-data", "generic/user-data"], ids=["real", "compact"])
def test_the_member_runs_the_commands_of_changed_templates(alone: Member, document, tmp_path):
    export_templates(tmp_path / "mine")
    edit(tmp_path / "mine/install-etcd.sh.j2", "apt-get install $options --no-upgrade", "nala add")
    edit(tmp_path / "mine/start-etcd.sh.j2", "systemctl status", "systemctl cat")
    (tmp_path / "c.yaml").write_text(spec_of("c") + "templates: mine\n")
    assert Run("build", "c.yaml", "--target", "generic", cwd=tmp_path).status == 0
    files = files_in((tmp_path / "out/c/members/c-1" / document).read_text())
    alone.program.write_text(files[guest.PROGRAM]["content"])
    for path in SCRIPTS.values():
        write(alone.root / path.lstrip("/"), files[path]["content"])
    for program in ("apt-get", "apt-mark", "dpkg-query", "nala"):
        alone.stand_in(program, "")

    run_until(alone, "start")
    assert {"nala add etcd-server etcd-client", "systemctl cat etcd.service"} <= set(alone.calls)
    assert [call.split()[1] for call in alone.calls if call.startswith("apt-")] == [
        "update",
        "hold",
    ]


@pytest.mark.parametrize("step", SCRIPTS)
def test_a_failed_script_is_named_with_its_last_line(alone: Member, step):
    write(alone.root / SCRIPTS[step].lstrip("/"), "echo first; echo last >&2; exit 1")
    assert alone.run().wait(30) == 255
    assert (alone.state, alone.result["step"]) == ("failed", step)
    assert alone.result["reason"].endswith(f"{SCRIPTS[step]}: last")


def test_an_older_member_starts_with_the_scripts_of_its_migration(alone: Member):
    """`apply` gives it today's program, which runs first boot again when lost data returns."""
    for name, text in FIRST_BOOT_SCRIPTS.items():
        (alone.root / "usr/local/lib/imagegen" / name).write_text(text)
    run_until(alone, "start")
    assert not_prose("systemctl start --no-block etcd.service") in alone.calls


def test_returning_data_does_not_undo_an_upgrade(alone: Member):
    write(alone.root / guest.INSTALL_SCRIPT.lstrip("/"), f"touch {alone.root}/installed")
    for mark in (alone.finished, alone.gate):
        write(mark, "")
    alone.start_check(seconds=120)
    assert alone.state == "refused"
    write(alone.data / "member/wal/0.wal", "")
    alone.run()
    eventually(alone.gate.exists, seconds=120)
    assert not (alone.root / "installed").exists()


def test_the_package_does_not_replace_the_files_of_the_seed(alone: Member):
    script = files_of(documents("smallest"))[guest.INSTALL_SCRIPT]["content"]
    write(alone.root / guest.INSTALL_SCRIPT.lstrip("/"), script)
    for program in ("apt-get", "apt-mark", "dpkg-query"):
        alone.stand_in(program, "")
    run_until(alone, "start")
    [install] = (call for call in alone.calls if call.startswith("apt-get install"))
    assert "Dpkg::Options::=--force-confdef,confold" in install.split()
