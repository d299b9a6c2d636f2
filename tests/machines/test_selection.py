"""Select scenarios by their tags and names."""

import subprocess

import pytest

from tests.conftest import ROOT, require_current_bash

from .selection import ALL, OPTIONAL_TAGS, NeedsVm, list_scenarios, select


def list_runs(word: str) -> list[str]:
    return [str(scenario) for scenario in select(word)]


def test_the_core_has_containers_and_one_boot_through_grub():
    containers, vm = select("core")
    assert not containers.runs_alone
    assert vm.runs_alone
    assert (vm.group.vm, vm.guest.is_cloud_image) == (NeedsVm.BOOT_LOADER, True)


def test_a_name_selects_one_scenario_on_each_of_its_guests():
    assert list_runs("scrub") == ["scenarios/scrub@trixie", "scenarios/scrub@bookworm"]
    assert list_runs("scrub@bookworm") == ["scenarios/scrub@bookworm"]


def test_a_scenario_with_the_name_of_its_tag_can_run_alone():
    assert len(list_runs("guide")) > len(list_runs("guide/guide")) == 1


@pytest.mark.parametrize("word", ["nothing", "scrub@forky"])
def test_an_empty_selection_is_an_error(word):
    with pytest.raises(LookupError, match=word):
        select(word)


def test_all_leaves_out_only_what_needs_another_mirror():
    declared = [str(scenario) for scenario in list_scenarios()]
    assert len(declared) == len(set(declared))
    assert set(declared) - set(list_runs(ALL)) == {"packer-installer/own-installer@trixie"}


def test_the_drills_run_on_every_guest():
    guests = {scenario.guest.release for scenario in list_scenarios()}
    assert {scenario.guest.release for scenario in select("drills")} == guests


def test_each_tag_is_in_the_table_of_suites_and_in_the_full_run():
    suites = {f"boot-{scenario.group.tag}" for scenario in list_scenarios()}
    table = (ROOT / "tests/README.md").read_text()
    assert not {suite for suite in suites if f"`{suite}`" not in table}
    command = (require_current_bash(), ROOT / ".ci/suite", "--release")
    in_full_run = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    assert suites - set(in_full_run) == {f"boot-{tag}" for tag in ("core", *OPTIONAL_TAGS)}
