"""imagegen.inspection.seed.cloud_init_runner runs the installed cloud-init on a seed."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.inspection.seed.cloud_init_runner import find_interpreter, run_cloud_init
from imagegen.media.nocloud import build_seed
from tests.conftest import NOW, require_program
from tests.helpers.cloud_init import RELEASES
from tests.inspection.seed.seeds import CLEAN, KEY, META_DATA, NETWORK, SECRET


def install_cloud_init(version: str, folder: Path) -> dict[str, str]:
    """Create an environment in which cloud-init is installed as in a distribution."""
    python = require_program(f"cloud-init-python-{version}")
    program = folder / "bin/cloud-init"
    program.parent.mkdir()
    program.write_text(f"#! {python}\nfrom cloudinit.cmd.main import main\nmain()\n")
    program.chmod(0o755)
    return {**os.environ, "PATH": f"{program.parent}:{os.environ['PATH']}"}


def inspect(path: Path, environment: dict[str, str], *options: str) -> subprocess.CompletedProcess:
    command = [sys.executable, "-m", "imagegen", "inspect", "--with-cloud-init", *options, path]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_the_results_of_imagegen_and_cloud_init_are_shown(version: str, tmp_path: Path) -> None:
    environment = install_cloud_init(version, tmp_path)
    seed = tmp_path / "seed.iso"
    user_data = CLEAN + b"runcmd: text\n"
    files = {"user-data": user_data, "meta-data": META_DATA, "network-config": NETWORK}
    seed.write_bytes(build_seed(files, when=NOW))
    process = inspect(seed, environment, "--json")
    assert process.returncode == 0, process.stderr
    result = json.loads(process.stdout)["cloud_init"]
    assert result["version"].startswith(version)
    assert result["documents"] == {"user-data": "used"}
    assert result["renderers"] == dict.fromkeys(("netplan", "networkd", "ifupdown"), "used")
    assert result["schema"] == ["runcmd"]
    lines = inspect(seed, environment).stdout.splitlines()
    assert any(f"cloud-init {result['version']}: " in line for line in lines)


@pytest.mark.programs
def test_an_image_that_cloud_init_would_ignore(tmp_path: Path) -> None:
    """blkid reports a UDF volume, which cloud-init does not read."""
    environment = install_cloud_init(RELEASES[-1], tmp_path)
    (tmp_path / "in").mkdir()
    for name, content in (("user-data", CLEAN), ("meta-data", META_DATA)):
        (tmp_path / "in" / name).write_bytes(content)
    command = [require_program("genisoimage"), "-quiet", "-V", "cidata", "-J", "-R", "-udf"]
    subprocess.run([*command, "-o", tmp_path / "seed.iso", tmp_path / "in"], check=True)
    report = json.loads(inspect(tmp_path / "seed.iso", environment, "--json").stdout)
    assert report["outcome"] == report["cloud_init"]["outcome"] == "dropped"


HOSTILE = {
    "a boot hook": b"#cloud-boothook\n#!/bin/sh\ntouch %s\n",
    "a part handler": b"#part-handler\nopen('%s', 'w')\n",
    "a template": b"## template: jinja\n#cloud-config\n"
    b"a: {{ ''.__class__.__mro__[1].__subclasses__() }} # %s\n",
    "an archive": b"#cloud-config-archive\n- filename: %s\n  content: '#!/bin/sh'\n",
    "a file name": b"MIME-Version: 1.0\nContent-Type: text/x-shellscript\n"
    b"Content-Disposition: attachment; filename=%s\n\n#!/bin/sh\n",
}


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_malicious_seeds_do_not_change_the_machine(version: str, tmp_path: Path) -> None:
    """No script of a seed is run, and files are written only to the scratch directory."""
    mark, scratch = tmp_path / "mark", tmp_path / "scratch"
    scratch.mkdir()
    seeds = [
        {"user-data": text % str(mark).encode(), "meta-data": meta_data}
        for text in HOSTILE.values()
        for meta_data in (META_DATA, b"instance-id: ../../../mark\n", b"instance-id: ..\n")
    ]
    before = set(tmp_path.rglob("*"))
    python = [require_program(f"cloud-init-python-{version}")]
    answer = run_cloud_init(python, seeds, scratch, seconds=120)
    assert len(answer["verdicts"]) == len(seeds)
    assert {path for path in tmp_path.rglob("*") if scratch not in path.parents} == before


@pytest.mark.programs
def test_the_output_does_not_quote_documents(tmp_path: Path) -> None:
    """Error messages are omitted as well."""
    user_data = f"#cloud-config\nusers: [{{name: a, {SECRET}: 1}}]\n{SECRET}: [1]\n".encode()
    seeds = [
        {"user-data": user_data, "meta-data": META_DATA, "network-config": KEY.encode()},
        {"user-data": KEY.encode(), "meta-data": META_DATA, "vendor-data": b"a: *" + user_data},
    ]
    python = [require_program(f"cloud-init-python-{RELEASES[-1]}")]
    answer = run_cloud_init(python, seeds, tmp_path, seconds=60, schema=True)
    assert SECRET not in json.dumps(answer)
    assert answer["verdicts"][0]["schema"] == ["?", "users.0"]


def test_finding_the_interpreter(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    if not Path("/usr/bin/cloud-init").exists():
        with pytest.raises(ImagegenError, match="not installed"):
            find_interpreter()
    program = tmp_path / "cloud-init"
    program.write_text('#!/bin/sh\nexec env A=b python3 -m cloudinit.cmd.main "$@"\n')
    program.chmod(0o755)
    assert find_interpreter()[:2] == ["sh", "-c"]
    program.write_text("#!/bin/sh\nexec elsewhere\n")
    with pytest.raises(ImagegenError, match="interpreter"):
        find_interpreter()
