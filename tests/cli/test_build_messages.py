"""A build says each thing once, and its steps can be followed as they are printed."""

import re

import pytest

from imagegen.base.problems import create_warning
from imagegen.cli.display.output import print_problems
from tests.helpers.command import Run, edit, run_on_terminal
from tests.helpers.database import make_snapshot

SPEC = """\
cluster: demo
network: {prefix: 24, gateway: 192.0.2.1}
members:
  - {name: node-1, address: 192.0.2.11}
  - {name: node-2, address: 192.0.2.12}
  - {name: node-3, address: 192.0.2.13}
"""


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "cluster.yaml").write_text(SPEC)
    return tmp_path


def test_a_warning_for_all_members_is_printed_once(folder):
    edit(folder / "cluster.yaml", "prefix: 24, gateway: 192.0.2.1", "version: 1, dhcp: true")
    run = Run("build", "--target", "generic", "--secrets", "external", cwd=folder)
    warnings = [re.sub(r"\d", "", line) for line in re.findall("(?m)^warning.*", run.err)]
    assert any("eth" in warning for warning in warnings)
    assert len(warnings) == len(set(warnings))


def test_code_in_a_hint_is_not_wrapped(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "60")
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    words = " ".join(["word"] * 30)
    print_problems([create_warning("", "changed", f"{words}:\n  # {words}")])
    output = capsys.readouterr().err
    assert f"{words}:" not in output
    assert f"\n  # {words}\n" in output


@pytest.mark.slow
def test_a_repeated_build_only_names_the_page_with_the_lifecycle_lines(folder):
    assert Run("build", "--target", "terraform", "--secrets", "external", cwd=folder).status == 0
    edit(folder / "cluster.yaml", "192.0.2.1}", "192.0.2.2}")
    status, output = run_on_terminal("build", cwd=folder, typed="yes\n")
    assert (status, "imagegen docs terraform" in output) == (0, True), output
    assert "replace_triggered_by" not in output


def test_harvester_leads_to_kubevirt(folder):
    assert "kubevirt" in Run("build", "--target", "harvester", cwd=folder).err


def test_other_tools_for_vsphere_also_deliver_the_keys(folder):
    steps = re.split(r"(?m)^ +\d\. ", Run("build", "--target", "vsphere", cwd=folder).out)
    [step] = (step for step in steps if "another tool" in step)
    assert "keys.iso" in step
    assert "member send-keys" in step


def test_the_disk_with_a_snapshot_gets_a_name_for_its_upload(folder):
    (folder / "saved.db").write_bytes(make_snapshot("key"))
    run = Run("build", "--from-snapshot", "saved.db", "--new-cluster", "--offline", cwd=folder)
    assert "demo.snapshot.iso" in run.out, run.err
