"""Wheel, sdist and editable installs contain the program, its templates and its manual."""

import ast
import os
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from imagegen._version import __version__
from imagegen.base.commit import COMMIT_FILE
from imagegen.cli.manual import find_examples, find_pages
from imagegen.documents import guest
from imagegen.documents.program import join_program
from imagegen.documents.templates import NAMES
from tests.conftest import EXAMPLES, ROOT, require_program
from tests.docs.messages import find_checkout_paths, find_docs_arguments, list_texts
from tests.docs.pages import list_links
from tests.documents.rendered import files_in

#: The commit of the sdist, as git would print it.
COMMIT = "0123456789ab"


def run(*arguments: object, cwd: Path, path: Path | None = None) -> str:
    environment = {**os.environ, "PYTHONPATH": str(path) if path else ""}
    done = subprocess.run(
        [sys.executable, *map(str, arguments)],
        cwd=cwd, env=environment, capture_output=True, text=True, timeout=300, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout


def copy_checkout(checkout: Path) -> None:
    """Copy the checkout without build output. Packages can have the name of an output directory."""

    def list_ignored(folder: str, names: list[str]) -> set[str]:
        output = {"out", "pki", "dist"} if Path(folder) == ROOT else set()
        # The build hook for wheels is in .ci.
        return {name for name in names if name in output or (name[0] == "." and name != ".ci")}

    shutil.copytree(ROOT, checkout, ignore=list_ignored)
    (checkout / COMMIT_FILE.relative_to(ROOT)).write_text(f"{COMMIT}\n")


def list_files(directory: Path) -> set[Path]:
    """Return all files except bytecode."""
    return {path for path in directory.rglob("*") if "__pycache__" not in path.parts}


@pytest.fixture(scope="module")
def wheel_of_the_sdist(tmp_path_factory) -> Path:
    """Build a wheel from the sdist alone, as pip does for users of a package index."""
    work = tmp_path_factory.mktemp("build")
    checkout = work / "checkout"
    copy_checkout(checkout)
    shutil.copy(ROOT / ".gitignore", checkout)
    build = "import sys, hatchling.build as b; print(getattr(b, sys.argv[1])(sys.argv[2]))"
    sdist = run("-c", build, "build_sdist", work, cwd=checkout).split()[-1]
    shutil.unpack_archive(work / sdist, work / "unpacked")
    [source] = (work / "unpacked").iterdir()
    wheel = run("-c", build, "build_wheel", work, cwd=source).split()[-1]
    return work / wheel


@pytest.mark.programs
def test_wheels_are_reproducible(wheel_of_the_sdist, tmp_path):
    """Check also that files of a Packer build, such as its SSH key, are not in the wheel."""
    checkout = tmp_path / "checkout"
    copy_checkout(checkout)
    shutil.copy(ROOT / ".gitignore", checkout)
    (checkout / "packer/qemu/seed").mkdir()
    (checkout / "packer/qemu/seed/id_ed25519").write_text("a key\n")
    build = "import sys, hatchling.build as b; print(b.build_wheel(sys.argv[1]))"
    before = list_files(checkout)
    wheel = run("-c", build, tmp_path, cwd=checkout).split()[-1]
    assert list_files(checkout) == before
    names = zipfile.ZipFile(tmp_path / wheel).namelist()
    assert "imagegen/packer/qemu/sources.pkr.hcl" in names
    assert not [name for name in names if "packer/" in name and "seed/" in name]
    assert (tmp_path / wheel).read_bytes() == wheel_of_the_sdist.read_bytes()


@pytest.mark.programs
def test_wheel_has_the_marker_for_type_checkers(wheel_of_the_sdist):
    """Without this file, type checkers ignore imagegen's annotations (PEP 561)."""
    assert "imagegen/py.typed" in zipfile.ZipFile(wheel_of_the_sdist).namelist()


@pytest.fixture(scope="module")
def home(wheel_of_the_sdist, tmp_path_factory) -> Path:
    """Install the wheel outside of the checkout, and return its directory."""
    home = tmp_path_factory.mktemp("installed")
    run("-m", "pip", "install", "--quiet", "--no-deps", "--target", home, wheel_of_the_sdist,
        cwd=home)  # fmt: skip
    return home


@pytest.mark.programs
def test_installed_wheel_works(home, tmp_path):
    """Check also that commands do not write to the installed files."""
    module_path = run("-c", "import imagegen; print(imagegen.__file__)", cwd=tmp_path, path=home)
    assert module_path.strip().startswith(str(home))
    version = run("-m", "imagegen", "--version", cwd=tmp_path, path=home)
    assert version == f"imagegen {__version__} ({COMMIT})\n"
    run("-m", "imagegen", "templates", "export", "mine", cwd=tmp_path, path=home)
    assert {path.name for path in (tmp_path / "mine").iterdir()} == {*NAMES, "README.md"}
    run("-m", "imagegen", "packer", "export", "golden", cwd=tmp_path, path=home)
    assert os.access(tmp_path / "golden/scripts/verify.sh", os.X_OK)
    assert "facts" in run("-m", "imagegen", "schema", "status", cwd=tmp_path, path=home)
    spec, before = EXAMPLES / "smallest.yaml", list_files(home)
    run("-m", "imagegen", "build", spec, cwd=tmp_path, path=home)
    assert list_files(home) == before
    user_data = (tmp_path / "out/small/members/small-1/user-data").read_text()
    program = join_program("firstboot", frozenset())
    assert files_in(user_data)[guest.PROGRAM]["content"] == program
    assert (tmp_path / "out/small/members/small-1/seed.iso").is_file()


@pytest.mark.programs
def test_messages_do_not_name_files_of_the_checkout(home):
    texts = list_texts(home / "imagegen")
    assert [(place, path) for place, text in texts for path in find_checkout_paths(text)] == []


@pytest.mark.programs
def test_installed_manual_has_every_page_and_each_section_that_a_message_names(home, tmp_path):
    texts = [text for _, text in list_texts(home / "imagegen")]
    named = {arguments for text in texts for arguments in find_docs_arguments(text)}
    assert any(arguments[0] == "recovery" and arguments[1:] for arguments in named)
    named |= {(), *((name,) for name in (*find_pages(), *find_examples()))}
    program = f"""from imagegen.cli.entry import app
for arguments in {sorted(named)}:
    assert not app(["docs", *arguments], standalone_mode=False)"""
    assert "One survivor\n---" in run("-c", program, cwd=tmp_path, path=home)


@pytest.mark.parametrize(
    ("text", "paths", "arguments"),
    [
        ("see docs/recovery.md", ["docs/recovery.md"], []),
        ("see https://etcd.io/docs/v3.5/tuning", [], []),
        ("run `imagegen docs examples/release.yaml`", [], [("examples/release.yaml",)]),
        ("see: imagegen docs recovery no-quorum.", [], [("recovery", "no-quorum")]),
        ('follow "No quorum" in `imagegen docs recovery`', [], [("recovery", "No quorum")]),
    ],
)
def test_references_are_found(text, paths, arguments):
    assert (find_checkout_paths(text), [*find_docs_arguments(text)]) == (paths, arguments)


@pytest.mark.programs
def test_description_for_a_package_index_has_no_relative_links(home):
    [metadata] = home.glob("imagegen-*.dist-info/METADATA")
    description = metadata.read_text(encoding="utf-8").partition("\n\n")[2]
    assert "imagegen docs" in description
    assert all(link.startswith("https://") for link in list_links(description))


@pytest.mark.programs
def test_every_imported_library_is_declared(home):
    """A library that arrives only through another one may disappear with its next release."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    declared = {Requirement(line).name for line in project["dependencies"]}
    imported = set()
    for path in home.glob("imagegen/**/*.py"):
        # cloud-init's own Python runs the probe and the scripts for Packer.
        elsewhere = {"cloud_init_probe.py", "examples", "frozen", "packer"}
        if not elsewhere & {*path.relative_to(home).parts}:
            nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
            imported |= {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
            imported |= {node.names[0].name for node in nodes if isinstance(node, ast.Import)}
    libraries = {name.partition(".")[0] for name in imported}
    libraries -= {"imagegen", *sys.stdlib_module_names}
    distributions = packages_distributions()
    assert {canonicalize_name(distributions[name][0]) for name in libraries} == declared


@pytest.mark.full
@pytest.mark.programs
def test_offline_install(tmp_path):
    """Install from the wheels that `make airgap` collects, without a package index."""
    # With a newer pyproject.toml, make would otherwise empty the environment of the running tests.
    make = ("make", "--silent", "--old-file=.venv/.runs", "airgap", f"AIRGAP={tmp_path / 'wheels'}")
    subprocess.run(make, cwd=ROOT, check=True, timeout=300)
    run("-m", "venv", tmp_path / "venv", cwd=tmp_path)
    python = tmp_path / "venv/bin/python"
    install = (
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-index",
        "--find-links",
        "wheels",
        "imagegen",
    )
    subprocess.run([python, *install], cwd=tmp_path, check=True, timeout=300)
    subprocess.run(
        [python, "-m", "imagegen", "build", EXAMPLES / "smallest.yaml"],
        cwd=tmp_path, check=True, timeout=60,
    )  # fmt: skip
    assert (tmp_path / "out/small/members/small-1/seed.iso").is_file()


def test_every_dependency_is_pinned():
    """Check that pins have hashes and satisfy pyproject.toml, and that they name no index."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    run, dev = ((ROOT / ".ci/pins" / name).read_text() for name in ("run.txt", "dev.txt"))
    assert "://" not in run + dev
    for text, requirements in {
        run: project["dependencies"] + extras["build"],
        dev: extras["dev"],
    }.items():
        pins = re.findall(r"^([\w-]+)==(\S+).* \\\n +--hash=sha256:", text, re.MULTILINE)
        for requirement in map(Requirement, requirements):
            versions = [version for name, version in pins if name == requirement.name.lower()]
            matching = list(requirement.specifier.filter(versions))
            assert matching, requirement
            assert matching == versions or requirement.marker  # other platforms have their own pin


@pytest.mark.slow
def test_editable_install_uses_the_templates_of_the_checkout(tmp_path):
    run("-m", "imagegen", "templates", "export", "mine", cwd=tmp_path)
    for name in NAMES:
        assert (tmp_path / "mine" / name).read_bytes() == (
            ROOT / "cloud_init_templates" / name
        ).read_bytes()


@pytest.mark.full
@pytest.mark.programs
def test_make_replaces_the_environment_of_another_python(tmp_path):
    venv = tmp_path / "venv"
    subprocess.run((require_program("python-3.9"), "-m", "venv", "--without-pip", venv), check=True)
    make = ("make", f"{venv}/.runs", f"VENV={venv}", f"PYTHON={sys.executable}", "PIP=true")
    subprocess.run(make, cwd=ROOT, check=True, timeout=300)
    assert (venv / "bin/python3").resolve() == Path(sys.executable).resolve()
