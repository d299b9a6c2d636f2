"""docs/limits.md has the limits of the code, and input past each gets an error, within 1 GiB."""

import gzip
import json
import os
import re
import shlex
import subprocess
import sys
import tarfile
from base64 import b64encode
from pathlib import Path

import pytest

from imagegen.base import user_files
from imagegen.base.files import SMALL_FILE, read_small_file
from imagegen.base.yaml import DEEPEST, MOST_CHARACTERS, MOST_NODES
from imagegen.inspection.seed.documents import _DOCUMENT_LIMIT
from imagegen.inspection.seed.source import LARGEST_IMAGE
from imagegen.media.encodings import DECODED_LIMIT
from imagegen.media.iso_writer import DISC_LIMIT
from imagegen.media.seed_files import SIZE_LIMIT
from imagegen.specification.cloud_config.parts import MOST_PARTS
from imagegen.specification.model import MOST_MEMBERS
from imagegen.store import archive, spec_files
from imagegen.store.backup import restore_backup, write_backup
from tests.conftest import ROOT
from tests.helpers.command import Run, spec_of

MIB = 1 << 20
SPEC = spec_of("c")


def create_sparse(path: Path, size: int, start: bytes = b"") -> None:
    path.write_bytes(start)
    os.truncate(path, size)


def write_site(folder: Path, site: object) -> str:
    (folder / "c.yaml").write_text(f"{SPEC}extra_user_data: {json.dumps(site)}\n")
    return "imagegen build c.yaml"


def exceed_file(folder, limit):
    (folder / "a.yaml").write_text("#" * (limit + 1))
    return write_site(folder, ["a.yaml"]), "larger than 2 MiB"


def exceed_text(folder, limit):
    names = [f"{n}.sh" for n in range(limit // MIB + 1)]
    for name in names:
        (folder / name).write_text(f"#!/bin/sh\n{'#' * MIB}\n")
    return write_site(folder, names), "together, the spec and its files"


def exceed_values(folder, limit):
    return write_site(folder, {"runcmd": ["a"] * limit}), "20,000 values"


def exceed_nesting(folder, limit):
    (folder / "c.yaml").write_text(f"{SPEC}extra_user_data: {'[' * limit}{']' * limit}\n")
    return "imagegen build c.yaml", "nested"


def exceed_parts(folder, limit):
    return write_site(folder, [{}] * (limit + 1)), "50 parts"


def exceed_members(folder, limit):
    members = [{"name": f"m{n}", "address": f"10.0.0.{n + 1}"} for n in range(limit + 1)]
    (folder / "c.yaml").write_text(json.dumps({"cluster": "c", "members": members}))
    return "imagegen build c.yaml", "100"


def exceed_bundle(folder, limit):
    create_sparse(folder / "etcd-server_3.5.16-4_amd64.deb", limit + 1, b"!<arch>\ndebian-binary")
    (folder / "c.yaml").write_text(SPEC)
    return "imagegen pin *.deb >>c.yaml; imagegen build c.yaml", "a seed holds at most"


def exceed_iso(folder, limit):
    create_sparse(folder / "a.iso", limit + 1, bytes(32769) + b"CD001")
    return "imagegen inspect a.iso", "at most 64 MiB"


def exceed_image(*_):
    return "imagegen inspect - </dev/zero", "at most 256 MiB"


def exceed_documents(folder, limit):
    (folder / "user-data").write_bytes(gzip.compress(b"#cloud-config\n" + b"#" * limit, 1))
    return "imagegen check user-data --strict", "larger than 16 MiB"


def exceed_document(folder, limit):
    (folder / "user-data").write_text(f"#cloud-config\n{'#' * limit}")
    return "imagegen check user-data --strict", "larger than 4 MiB"


def exceed_backup(folder, limit):
    header = tarfile.TarInfo("_specs/c.yaml")
    header.size = limit + 1
    (folder / "header").write_bytes(header.tobuf())
    return "cat header /dev/zero | gzip -1 | imagegen store restore -", "larger than 256 MiB"


def exceed_compression(folder, _):
    for name in "ab":
        header = tarfile.TarInfo(f"_specs/{name}")
        header.size = 150 * MIB
        (folder / name).write_bytes(header.tobuf())
    entries = "cat a; head -c 150M /dev/zero; cat b /dev/zero"
    return f"({entries}) | gzip | imagegen store restore -", "100 times its size"


#: In the order of the table.
LIMITS = {
    exceed_file: SMALL_FILE,
    exceed_text: MOST_CHARACTERS,
    exceed_values: MOST_NODES,
    exceed_nesting: DEEPEST,
    exceed_parts: MOST_PARTS,
    exceed_members: MOST_MEMBERS,
    exceed_bundle: DISC_LIMIT,
    exceed_iso: SIZE_LIMIT,
    exceed_image: LARGEST_IMAGE,
    exceed_documents: DECODED_LIMIT,
    exceed_document: _DOCUMENT_LIMIT,
    exceed_backup: archive.LARGEST_FILE,
    exceed_compression: archive.MOST_COMPRESSION,
}


def run_within_1_gib(script: str, folder: Path) -> subprocess.CompletedProcess[str]:
    prepare = f'ulimit -v {MIB}; imagegen() {{ {shlex.quote(sys.executable)} -m imagegen "$@"; }}'
    command = ("bash", "-c", f"{prepare}\n{script}")
    done = subprocess.run(
        command, cwd=folder, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=60
    )
    assert "Traceback" not in done.stdout, done.stdout
    return done


def test_the_table_has_the_limits_of_the_code():
    rows = re.findall(r"(?m)\| ([\d,]+)( MiB)? \|$", (ROOT / "docs/limits.md").read_text())
    numbers = [int(number.replace(",", "")) * (MIB if unit else 1) for number, unit in rows]
    assert numbers == [*LIMITS.values()]


@pytest.mark.full
@pytest.mark.sampled(2)
@pytest.mark.parametrize("exceed", LIMITS)
def test_input_past_a_limit_gets_an_error(exceed, tmp_path):
    script, words = exceed(tmp_path, LIMITS[exceed])
    done = run_within_1_gib(script, tmp_path)
    assert (done.returncode, words in done.stdout) == (1, True), done.stdout


@pytest.mark.full
@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("imagegen build /dev/zero", "too large"),
        ("imagegen build c.yaml --new-cluster --from-snapshot /dev/zero", "not a regular file"),
        (
            "truncate -s 1T db; imagegen build c.yaml --new-cluster --from-snapshot db",
            "not a snapshot",
        ),
        ("ln -s /dev/zero etcd_1_all.deb; imagegen pin *.deb", "not a regular file"),
        ("imagegen store restore /dev/zero", "not a backup"),
        ("gzip -1 </dev/zero | imagegen store restore -", "not a backup"),
        ("tar cz -T /dev/null | cat - /dev/zero | imagegen store restore -", "not a backup"),
        ("mkfifo pipe; imagegen check pipe", "no program writes"),
    ],
)
def test_endless_input_gets_an_error(script, words, tmp_path):
    (tmp_path / "c.yaml").write_text(SPEC)
    done = run_within_1_gib(script, tmp_path)
    assert (done.returncode, words in done.stdout) == (1, True), done.stdout


@pytest.mark.slow
@pytest.mark.full
def test_the_checks_do_not_unpack_all_compressed_files(tmp_path):
    content = b64encode(gzip.compress(b"a line\n" * 250_000)).decode()
    files = [{"path": f"/a/{n}", "encoding": "gz+b64", "content": content} for n in range(400)]
    write_site(tmp_path, {"write_files": files})
    assert "errors" in run_within_1_gib("imagegen check c.yaml", tmp_path).stdout


def test_a_pipe_needs_a_writer_which_may_be_slow(tmp_path, monkeypatch):
    monkeypatch.setattr(user_files, "PIPE_SECONDS", 0)
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(OSError, match="no program writes"):
        read_small_file(tmp_path / "pipe")
    with subprocess.Popen(("sh", "-c", "sleep 0.1; printf a"), stdout=subprocess.PIPE) as writer:
        assert read_small_file(Path(f"/dev/fd/{writer.stdout.fileno()}")) == b"a"


def test_a_backup_has_only_what_a_restore_accepts(tmp_path, monkeypatch):
    write_site(tmp_path, ["a.sh"])
    (tmp_path / "a.sh").write_text("#!/bin/sh\n")
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
    for module in (archive, spec_files):
        monkeypatch.setattr(module, "LARGEST_FILE", MIB)
    os.truncate(tmp_path / "a.sh", MIB + 1)
    [warning] = write_backup(tmp_path / "pki", tmp_path / "saved", directory=tmp_path).warnings
    assert "larger than 1 MiB" in warning.what
    assert restore_backup(tmp_path / "saved", tmp_path / "new").restored == ("c",)
