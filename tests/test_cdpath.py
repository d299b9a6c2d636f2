"""Scripts find their own folder even if CDPATH is exported, which makes `cd` search and print."""

import re
import subprocess

import pytest

from tests.conftest import ROOT, require_program

FOLDERS = ("imagegen/targets/scripts", "cloud_init_templates", "examples", "packer", ".ci")
OWN_FOLDER = re.compile(
    r"^ *((?:\w+=\$\()?(?:CDPATH='' )?cd .*dirname.*(?:\$0|BASH_SOURCE).*)", re.M
)
LINES = {
    str(path.relative_to(ROOT)): match[1]
    for folder in FOLDERS
    for path in sorted((ROOT / folder).rglob("*"))
    if path.is_file() and path.suffix in ("", ".sh", ".j2") and path.stat().st_size < 1 << 20
    for match in OWN_FOLDER.finditer(path.read_text(errors="replace"))
}


def test_the_scripts_are_found():
    assert {"imagegen/targets/scripts/qemu/run.sh.j2", "packer/scripts/seal.sh"} <= LINES.keys()


@pytest.mark.parametrize("name", LINES)
def test_cdpath_does_not_change_the_folder(name, tmp_path):
    for folder in ("own/a/b", "own/a/tests/real_clients/programs", "other/a/b"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "own/a/b/script").write_text(f'{LINES[name]}\necho "$PWD $here $own $scripts"\n')

    def run(**variables: str) -> bytes:
        command = (require_program("bash"), "-e", "a/b/script")
        return subprocess.check_output(
            command, cwd=tmp_path / "own", env={"PATH": "/usr/bin:/bin", **variables}
        )

    assert run(CDPATH=f"{tmp_path}/other:.") == run()
