"""imagegen and the benchmark's shell script do the same work, and the chart can be drawn."""

import re
import subprocess
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from imagegen.media.iso_reader import read_seed
from imagegen.pki.pem import describe_certificate
from tests.conftest import require_program

from .__main__ import IMAGEGEN, PROGRAMS, SCRIPT, measure_stages
from .plot import plot
from .work import write_input, write_specs


def read_contents(image: Path) -> tuple[dict[str, object], dict[str, str]]:
    """Return a seed's parsed documents, and the files in its user-data by path."""
    seed = read_seed(image.read_bytes())
    documents = {file.name: yaml.safe_load(file.content) for file in seed.files}
    files = {file["path"]: file["content"] for file in documents["user-data"]["write_files"]}
    return documents, files


@pytest.mark.programs
@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_script_and_imagegen_build_equivalent_seeds(tmp_path, layout):
    """Compare the files, and the names and key usages in the certificates."""
    for program in PROGRAMS:
        require_program(program)
    [spec] = write_specs(tmp_path / "specs", clusters=1, members=1, layout=layout)
    write_input(tmp_path / "input", [spec])
    subprocess.run([SCRIPT, tmp_path / "input", tmp_path / "loop"], check=True, capture_output=True)
    subprocess.run(
        [*IMAGEGEN, "build", spec, "--output", tmp_path / "out", "--pki", tmp_path / "pki"],
        check=True,
        capture_output=True,
    )
    expected, expected_files = read_contents(
        tmp_path / "out/fleet-000/members/fleet-000-11/seed.iso"
    )
    seed, files = read_contents(tmp_path / "loop/fleet-000/fleet-000-11/seed.iso")
    assert seed.keys() == expected.keys()
    assert seed["network-config"] == expected["network-config"]
    commands = (str(documents["user-data"]["runcmd"]) for documents in (seed, expected))
    assert len({re.sub("-[0-9a-f]{16}-g1", "", text) for text in commands}) == 1  # another store
    assert files.keys() == expected_files.keys()
    program = "/usr/local/lib/imagegen/firstboot"
    assert files[program] == expected_files[program]
    start = "-----BEGIN CERTIFICATE"
    certificates = [path for path, text in expected_files.items() if text.startswith(start)]
    assert len(certificates) == (2 if layout == "lab" else 4)
    for path in certificates:
        pems = (files[path], expected_files[path])
        names = [set(describe_certificate(pem).sans) for pem in pems]
        assert names[0] == names[1], path
        usages = [
            {
                usage
                for extension in x509.load_pem_x509_certificate(pem.encode()).extensions
                if isinstance(extension.value, x509.ExtendedKeyUsage)
                for usage in extension.value
            }
            for pem in pems
        ]
        assert usages[0] == usages[1], path
    keys = [path for path, text in expected_files.items() if "PRIVATE KEY" in text]
    assert keys
    assert all("PRIVATE KEY" in files[path] for path in keys)


def test_every_stage_takes_time(tmp_path):
    """Build two clusters, because the first one is not measured."""
    assert all(milliseconds > 0 for milliseconds in measure_stages(tmp_path, clusters=2).values())


def test_chart_has_a_bar_for_each_figure():
    """Check also that the slowest build of a group has the longest bar."""
    cost = {"seconds": 0.3}
    figures = ("imagegen_per_member", "imagegen_jobs_per_member", "imagegen_on_disk_per_member")
    report = {
        "one_cluster": {
            "5 members, layout separate": {
                "imagegen": cost, "imagegen_on_disk": cost, "loop": {"seconds": 0.2}
            }
        },
        "fleet": {key: {"seconds": 0.002} for key in figures}
        | {"members": 1000, "loop_members_measured": 20, "imagegen_jobs": {"jobs": 2}}
        | {"loop_per_member": {"seconds": 0.05}},
    }  # fmt: skip
    chart = ET.fromstring(plot(report))
    bars = [e for e in chart.iter("{http://www.w3.org/2000/svg}rect") if e.get("x")]
    assert len(bars) == 7
    assert max(bars[3:], key=lambda bar: int(bar.get("width"))) is bars[-1]
