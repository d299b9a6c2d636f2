"""Compare the reports on all seeds of the corpus with the results of real cloud-init."""

import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from imagegen.inspection.seed.cloud_init_runner import run_cloud_init
from imagegen.inspection.seed.findings import SeedOutcome, combine_outcomes
from imagegen.inspection.seed.inspect import inspect_source
from imagegen.inspection.seed.report import SeedReport
from imagegen.inspection.seed.source import read_source
from tests.conftest import require_program
from tests.inspection.seed.corpus.documents import (
    CONFIG,
    META_DATA,
    network_config,
    user_data,
    vendor_data,
)
from tests.inspection.seed.corpus.images import IMAGES, make_image

#: The number of seeds with two variants.
PAIRS = 200


class Variant(NamedTuple):
    """A variant of one document, or of the image."""

    dimension: str
    name: str


@dataclass(frozen=True)
class Seed:
    """A seed of the corpus."""

    variants: frozenset[Variant]
    documents: Mapping[str, bytes]
    #: The name of the image in IMAGES; empty for a directory.
    image: str = ""


def list_documents() -> dict[Variant, dict[str, bytes]]:
    """Return every document of the corpus by its variant."""
    documents = {Variant("meta-data", name): {"meta-data": d} for name, d in META_DATA.items()}
    for dimension, group in user_data().items():
        documents |= {Variant(dimension, name): {"user-data": d} for name, d in group.items()}
    documents |= {Variant("vendor-data", name): {"vendor-data": d} for name, d in vendor_data()}
    return documents | {
        Variant("network-config", name): {"network-config": d} for name, d in network_config()
    }


def build_corpus() -> Iterator[Seed]:
    """Yield a seed for each variant, then seeds with two variants."""
    sound = {"user-data": CONFIG, "meta-data": META_DATA["usual"]}
    single = list_documents()
    for variant, document in single.items():
        yield Seed(frozenset({variant}), {**sound, **document})
    for name in IMAGES:
        yield Seed(frozenset({Variant("image", name)}), sound, name)
    random = Random("pairs")  # a fixed seed, for reproducible tests
    names = sorted(single)
    remaining = PAIRS
    while remaining:
        first, second = random.sample(names, 2)
        if single[first].keys() == single[second].keys():
            continue
        image = random.choice([*IMAGES, *[""] * len(IMAGES)])
        variants = {first, second, *([Variant("image", image)] if image else [])}
        yield Seed(frozenset(variants), {**sound, **single[first], **single[second]}, image)
        remaining -= 1


class Case(NamedTuple):
    """A seed, its report, and the documents that cloud-init can see."""

    seed: Seed
    report: SeedReport
    #: Empty if cloud-init ignores the image.
    visible: dict[str, bytes]


def build_cases(folder: Path) -> list[Case]:
    """Write and inspect every seed of the corpus."""
    cases = []
    for number, seed in enumerate(build_corpus()):
        directory = folder / str(number)
        if seed.image:
            path, visible = make_image(seed.image, seed.documents, directory)
            visible = visible if is_detected_by_blkid(path) else {}
        else:
            directory.mkdir(parents=True)
            path, visible = directory, dict(seed.documents)
            for name, content in visible.items():
                (path / name).write_bytes(content)
        cases.append(Case(seed, inspect_source(read_source(path)), visible))
    return cases


def is_detected_by_blkid(image: Path) -> bool:
    """Tell whether NoCloud finds an image or its partition, according to blkid."""
    blkid = require_program("blkid")
    required = (
        {"TYPE=vfat", "TYPE=iso9660"},
        {"LABEL=CIDATA", "LABEL=cidata", "LABEL_FATBOOT=cidata"},
    )
    for offset in ("0", "512"):
        command = [blkid, "-p", "-O", offset, "-o", "export", image]
        output = set(
            subprocess.run(command, capture_output=True, check=False).stdout.decode().split()
        )
        if all(output & lines for lines in required):
            return True
    return False


def run_on_seeds(
    version: str, seeds: list[dict[str, bytes]], scratch: Path
) -> list[dict[str, Any]]:
    """Run a release of cloud-init on seeds. Return the outcomes for each of them."""
    python = [require_program(f"cloud-init-python-{version}")]
    answers = run_cloud_init(python, seeds, scratch, seconds=600)["verdicts"]
    return [
        _collect_outcomes(seed, answer, scratch / str(number))
        for number, (seed, answer) in enumerate(zip(seeds, answers, strict=True))
    ]


def _collect_outcomes(
    seed: Mapping[str, bytes], answer: dict[str, Any], folder: Path
) -> dict[str, SeedOutcome]:
    outcomes = {"seed": SeedOutcome(answer["seed"])}
    for name in seed.keys() & {"user-data", "vendor-data"}:
        parts = answer["documents"].get(name, [])
        if answer["why"]:  # the error ended the stage
            outcomes[name] = SeedOutcome.DROPPED
        elif parts:
            outcomes[name] = combine_outcomes({SeedOutcome(outcome) for _, outcome in parts})
    for renderer, outcome in answer["network"].items():
        if outcome:
            is_rejected = renderer == "netplan" and outcome == "used"
            is_rejected = is_rejected and not _netplan_accepts_output(folder / renderer)
            outcomes[renderer] = SeedOutcome.DROPPED if is_rejected else SeedOutcome(outcome)
    return outcomes


def _netplan_accepts_output(root: Path) -> bool:
    return netplan_accepts((root / "etc/netplan/50-cloud-init.yaml").read_text())


@cache
def netplan_accepts(text: str) -> bool:
    """Tell whether netplan accepts a configuration that cloud-init wrote."""
    program = require_program("netplan-generate")
    with TemporaryDirectory() as root:
        path = Path(root, "etc/netplan/50-cloud-init.yaml")
        path.parent.mkdir(parents=True)
        path.write_text(text)
        path.chmod(0o600)
        process = subprocess.run([program, "--root-dir", root], capture_output=True, check=False)
    return process.returncode == 0


def get_report_outcomes(case: Case) -> dict[str, SeedOutcome]:
    """Return the outcomes in imagegen's report, by the same names."""
    report = case.report
    outcomes = {"seed": report.outcome}
    if report.outcome is SeedOutcome.USED:
        for file in report.files:
            if file.outcome and file.name.lower() in ("user-data", "vendor-data"):
                outcomes[file.name.lower()] = file.outcome
        outcomes |= report.renderers
    return outcomes


def find_differences(
    case: Case, expected: dict[str, SeedOutcome]
) -> dict[str, tuple[SeedOutcome, SeedOutcome]]:
    """Return where imagegen and cloud-init differ, with both outcomes."""
    reported = get_report_outcomes(case)
    if expected["seed"] is not SeedOutcome.USED or reported["seed"] is not SeedOutcome.USED:
        expected = {"seed": expected["seed"]}
    return {
        name: (outcome, reported[name])
        for name, outcome in expected.items()
        if reported.get(name, SeedOutcome.USED) != outcome
    }
