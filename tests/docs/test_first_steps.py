"""The README and the page on Python work as typed, and show what imagegen really writes."""

import os
import re
import subprocess
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml

import imagegen
from tests.conftest import require_program
from tests.docs.pages import (
    list_blocks,
    list_inline_code,
    list_shell_lines,
    read,
    read_section,
)
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.programs import PYTHON

README = read(Path("README.md"))
_, _, SPEC, BUILD, FILES, USER_DATA, STATUS = (block for _, block in list_blocks(README))


def type_in_new_home(home: Path, commands: Sequence[str]) -> str:
    """Create an SSH key, and run commands that must succeed without a warning."""
    (home / ".ssh").mkdir()
    create_key = (require_program("ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f")
    subprocess.run((*create_key, home / ".ssh/id_ed25519"), check=True)
    script = "\n".join((f'imagegen() {{ {PYTHON} -m imagegen "$@"; }}', *commands))
    done = subprocess.run(
        ("sh", "-ec", script),
        cwd=home, env=os.environ | {"HOME": str(home)}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (done.returncode, "warning" in done.stderr) == (0, False), done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def demo(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Type the quick start in a new home directory, and return the cluster's directory.

    The installation needs a package index, so tests/machines/getting_started.py runs it.
    """
    home = tmp_path_factory.mktemp("home")
    install, *commands = list_shell_lines(README)
    assert install.endswith("pip install .")
    (home / "printed").write_text(type_in_new_home(home, commands))
    return home / "demo"


def test_the_spec_is_that_of_the_quick_start(demo: Path) -> None:
    written = yaml.safe_load((demo / "cluster.yaml").read_text())
    shown = yaml.safe_load(SPEC)
    assert len(written.pop("ssh_authorized_keys")) == len(shown.pop("ssh_authorized_keys"))
    assert written == shown


def hide_ids(output: str) -> str:
    return " ".join(re.sub(r"[0-9a-f]{10,}", "ID", output).removesuffix("...\n").split())


def test_the_output_is_real(demo: Path, tmp_path: Path) -> None:
    assert hide_ids(BUILD) in hide_ids((demo.parent / "printed").read_text())
    built = datetime.now(UTC) - timedelta(minutes=10)
    cluster = SimulatedCluster(tmp_path, (demo / "cluster.yaml").read_text(), now=built)
    assert hide_ids(STATUS) in hide_ids(cluster.install_seeds().imagegen("status"))


def test_the_files_exist(demo: Path) -> None:
    assert [line for line in FILES.splitlines() if not (demo / line.split()[0]).is_file()] == []


def test_the_lines_are_in_user_data_in_this_order(demo: Path) -> None:
    lines = iter((demo / "out/demo/members/demo-1/user-data").read_text().splitlines())
    shown = (line for line in USER_DATA.splitlines() if line.strip() != "...")
    assert [line for line in shown if line not in lines] == []


def test_the_python_page_has_every_public_name() -> None:
    words = re.findall(r"\w+", " ".join(list_inline_code(read(Path("docs/python.md")))))
    assert set(imagegen.__all__) - set(words) == {"__version__"}


@pytest.mark.slow
def test_getting_started_builds_a_cluster(tmp_path: Path) -> None:
    """tests/machines/getting_started.py boots it."""
    text = "".join(read_section("getting-started", name) for name in ("Write the spec", "Build"))
    type_in_new_home(tmp_path, list(list_shell_lines(text)))
    assert (tmp_path / "out/demo/members/demo-1/seed.iso").is_file()


def test_the_quick_start_leads_to_production(demo: Path) -> None:
    for file in (demo / "cluster.yaml", demo.parent / "printed"):
        assert file.read_text().count("imagegen docs production") == 1
