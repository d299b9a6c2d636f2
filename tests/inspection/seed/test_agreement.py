"""Reports on seeds agree with the results of real cloud-init."""

from collections import Counter
from pathlib import Path

import pytest

from imagegen.inspection.seed.findings import SeedOutcome
from tests.helpers.cloud_init import RELEASES
from tests.inspection.seed.corpus.verdicts import (
    Case,
    Variant,
    build_cases,
    find_differences,
    list_documents,
    run_on_seeds,
)

#: Variants for which the report may differ from cloud-init, each with the reason.
ACCEPTED_DIFFERENCES = {
    **{
        variant: "imagegen does not evaluate templates with tags or JSON patches"
        for variant in list_documents()
        if variant.name.startswith(("template: ", "patch", "type: text/jinja2"))
        or "cloud-config-jsonp" in variant.name
        or "## template: jinja" in variant.name.lower()
    },
    **{
        variant: "imagegen does not check network-interfaces"
        for variant in list_documents()
        if variant.name.startswith("interfaces")
    },
    Variant("meta-data", "seedfrom ftp"): "22.4 does not support FTP; the report says unknown",
    Variant("network-config", "v1: an unknown subnet"): "ifupdown rejects the output of cloud-init",
    Variant("network-config", "v2: default"): "converted since 25.3; the report has a warning",
    Variant("network-config", "v2 with dummies"): "netplan 1.0 accepts them, 0.106 does not",
    Variant("network-config", "v2 with wifi"): "netplan has additional rules for access points",
}
# Templates without tags are checked as plain text.
for name in ("template: no variables", "template: YAML that is none"):
    del ACCEPTED_DIFFERENCES[Variant("other user-data", name)]


@pytest.fixture(scope="module")
def corpus(tmp_path_factory: pytest.TempPathFactory) -> list[Case]:
    return build_cases(tmp_path_factory.mktemp("corpus"))


@pytest.mark.full
@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_reports_agree_with_cloud_init(version: str, corpus: list[Case], tmp_path: Path) -> None:
    """The outcomes of each seed and each document are compared."""
    expected = run_on_seeds(version, [case.visible for case in corpus], tmp_path)
    differences = {
        " and ".join(": ".join(variant) for variant in sorted(case.seed.variants)): difference
        for case, outcomes in zip(corpus, expected, strict=True)
        if (difference := find_differences(case, outcomes))
        and not case.seed.variants & ACCEPTED_DIFFERENCES.keys()
    }
    assert not differences


@pytest.mark.programs
def test_the_corpus_is_large_and_varied(corpus: list[Case]) -> None:
    """At least half of the seeds have errors."""
    accepted = Counter(
        case.report.accepted
        for case in corpus
        if not case.seed.variants & ACCEPTED_DIFFERENCES.keys()
    )
    assert accepted.total() >= 400
    assert accepted[False] >= accepted.total() / 2


@pytest.mark.programs
def test_accepted_differences_are_still_needed(corpus: list[Case]) -> None:
    """For each of them, the report has a problem or an unknown outcome."""
    for case in corpus:
        if case.seed.variants <= ACCEPTED_DIFFERENCES.keys():
            reported = {case.report.outcome, *case.report.renderers.values()}
            reported |= {file.outcome for file in case.report.files}
            assert SeedOutcome.UNKNOWN in reported or case.report.problems, case.seed.variants
