"""The selection of etcd versions for the suite."""

from argparse import ArgumentTypeError

import pytest
import yaml

from imagegen.specification.read import parse_spec
from tests.conftest import EXAMPLES
from tests.harness.versions import (
    MAIN_VERSIONS,
    PACKAGED,
    RELEASED,
    VERSIONS,
    parse_selection,
    select_once,
    spec_for,
)
from tests.helpers.quotations import not_prose


def test_each_case_runs_once_and_both_main_versions_are_used():
    units = [(version, case) for version in VERSIONS for case in "ab"]
    units += [("3.4", "old"), ("3.6", "old")]
    assert select_once(units) == {*zip(MAIN_VERSIONS, "ab", strict=True), ("3.6", "old")}


def test_an_unknown_etcd_version_is_reported():
    with pytest.raises(ArgumentTypeError, match=not_prose(r"3\.3: not one of 3\.4, ")):
        parse_selection("3.6,3.3")
    assert parse_selection("3.6,3.5") == "3.6,3.5"


@pytest.mark.parametrize("etcd", VERSIONS)
@pytest.mark.parametrize("example", ["smallest", "hardened", "icc-etcd"])
def test_a_spec_names_the_etcd_that_its_members_run(etcd, example):
    """Check the settings and render the documents for the tested version."""
    text = yaml.safe_load((EXAMPLES / f"{example}.yaml").read_text())
    text.get("etcd", {}).pop("settings", None)
    spec, _ = parse_spec(spec_for(etcd, yaml.safe_dump(text)), source="test.yaml")
    assert spec.etcd_version.branch == ".".join(etcd.split(".")[:2])
    if etcd in RELEASED:
        assert str(spec.etcd_version) == RELEASED[etcd]
    else:
        assert spec.distribution == PACKAGED[etcd]
