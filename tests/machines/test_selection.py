"""Select scenarios by their tags and names."""

import pytest

from tests.conftest import ROOT

from .selection import ALL, list_declared, select


def list_runs(word: str) -> list[tuple[str, str]]:
    groups = select(word)
    return [(name, str(guest)) for group in groups for guest in group.guests for name in group.runs]


def test_the_core_forms_a_cluster_before_its_container():
    cloud = "trixie-amd64-cloud"
    assert list_runs("core") == [("refusals", cloud), ("events", cloud)]


def test_a_name_selects_one_scenario_on_each_of_its_guests():
    assert list_runs("scrub") == [("scrub", "trixie-amd64"), ("scrub", "bookworm-amd64")]
    assert list_runs("scrub@bookworm") == [("scrub", "bookworm-amd64")]


def test_a_scenario_with_the_name_of_its_tag_can_run_alone():
    assert len(list_runs("guide")) > len(list_runs("guide/guide")) == 1


@pytest.mark.parametrize("word", ["nothing", "scrub@forky"])
def test_an_empty_selection_is_an_error(word):
    with pytest.raises(LookupError, match=word):
        select(word)


def test_all_leaves_out_only_what_needs_another_mirror():
    names = {name for group in list_declared() for name in group.runs}
    assert names - {name for name, _ in list_runs(ALL)} == {"own-installer"}


def test_the_table_of_suites_has_each_tag():
    table = (ROOT / "tests/README.md").read_text()
    assert not {group.tag for group in list_declared() if f"`boot-{group.tag}`" not in table}
