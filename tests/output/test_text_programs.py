"""Payloads with backups have their programs as text, if that saves seed.sh or the build."""

import base64
import gzip
import json
from dataclasses import replace
from functools import cache

import pytest

from imagegen.documents import guest
from imagegen.documents.contents import Sources
from imagegen.documents.render import render_documents
from imagegen.documents.templates import Templates, read_shipped
from imagegen.media.encodings import Encoding
from imagegen.output.forms import choose_form
from imagegen.pki.issue import issue_pki
from imagegen.targets.target import PayloadOptions, SizeLimit, load_target
from tests.conftest import NOW, make_cluster
from tests.documents.rendered import files_in
from tests.helpers.cloud_init import RELEASES, run_in
from tests.helpers.command import Run
from tests.output.sized_specs import BACKUP, EMBED, SMALL, build_repeatably, make_rsa_ssh_key, pad

DISK = "data_disk: {device: /dev/sdg}\n"
_RSA_KEYS = "".join(f", {make_rsa_ssh_key(*key)}" for key in ((4096, 1), (4096, 2), (3072, 3)))
FOUR_LOGINS = SMALL.replace("ops@example", f"ops@example{_RSA_KEYS}")
USER_DATA = "user-data.yaml.j2"
COMPRESSED = "gz+b64"


def read_payload(folder, target):
    folder = folder / "out/demo/members/demo-1" / target
    if target == "oci":
        data = base64.b64decode(json.loads((folder / "metadata.json").read_text())["user_data"])
    else:
        data = base64.b64decode((folder / "user-data.gz.b64").read_text())
    return gzip.decompress(data).decode()


@cache
def make_sources(more=BACKUP):
    cluster = make_cluster(SMALL + more)
    cluster = replace(cluster, backup_secrets={"password_file": "correct horse\n"})
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    return Sources(cluster=cluster, member=cluster.members[0], pki=pki, templates=Templates())


def render(sources, **form):
    return render_documents(replace(sources, is_compact=True, **form))


def list_files(documents):
    """Return the entries of write_files as they arrive on the member."""
    return [file | {"encoding": None} for file in files_in(documents.user_data).values()]


def choose(sources, fitting, *, alternative=""):
    """Choose a form for a limit that only the ``fitting`` forms meet, as pairs of `describe`."""

    def package(documents, options):
        payload = load_target("generic").package(documents, options)
        return replace(payload, counted_size=95 if describe(documents) in fitting else 200)

    limit = SizeLimit(bytes=100, counted_data="user-data", alternative=alternative)
    target = replace(load_target("hetzner"), package=package, limit=limit)
    return describe(choose_form(sources, target, PayloadOptions()).documents)


def describe(documents):
    """Return whether the programs are text, and whether user-data has seed.sh."""
    return COMPRESSED not in documents.user_data, documents.has_seed_script


COMPLETE, TEXT, NO_SCRIPT, SMALLEST = (False, True), (True, True), (False, False), (True, False)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("target", "spec"),
    [
        pytest.param("oci", FOUR_LOGINS + DISK, id="oci-logins"),
        pytest.param("hetzner", SMALL + DISK + pad(1500), id="hetzner-site"),
    ],
)
def test_an_ordinary_spec_with_backups_has_the_script(target, spec, tmp_path):
    run = build_repeatably(tmp_path, spec + BACKUP, "--target", target, *EMBED)
    assert run.status == 0, run.err
    files = files_in(read_payload(tmp_path, target))
    assert {guest.SEED_SCRIPT, guest.PROGRAM, guest.BACKUP_PROGRAM} <= files.keys()


@pytest.mark.parametrize(
    ("fitting", "chosen"),
    [
        ([COMPLETE, TEXT, NO_SCRIPT, SMALLEST], COMPLETE),
        ([TEXT, NO_SCRIPT, SMALLEST], TEXT),
        ([TEXT, SMALLEST], TEXT),
        ([NO_SCRIPT, SMALLEST], NO_SCRIPT),
        ([SMALLEST], SMALLEST),
        ([], COMPLETE),
    ],
)
def test_text_is_chosen_only_to_save_the_script_or_the_build(fitting, chosen):
    assert choose(make_sources(), fitting) == chosen


def test_a_payload_without_backups_keeps_its_form():
    assert choose(make_sources(""), [TEXT, NO_SCRIPT]) == NO_SCRIPT
    assert choose(make_sources(""), [TEXT, SMALLEST]) == COMPLETE


def test_a_payload_that_goes_through_a_bucket_keeps_its_form():
    sources = replace(make_sources(), secrets="external")
    assert choose(sources, [TEXT, SMALLEST], alternative="a bucket") == COMPLETE
    assert choose(sources, [TEXT, NO_SCRIPT], alternative="a bucket") == TEXT


def test_a_payload_without_a_stated_limit_keeps_its_form():
    rendered = []

    def record(form):
        rendered.append(form.has_text_programs)
        return render_documents(form)

    options = PayloadOptions(encoding=Encoding.GZIP)
    package = choose_form(make_sources(), load_target("generic"), options, render=record)
    assert package.share > 1
    assert not any(rendered)


@pytest.mark.parametrize(
    "lines",
    [
        "encoding: gz+b64\n    content: {{ file.content | yaml_text(6) }}",
        "content: {{ file.content }}",
        "# {{ file.encoding }}\n    content: {{ file.content | yaml }}",
    ],
    ids=["fixed-encoding", "one-line", "required-encoding"],
)
def test_a_template_that_needs_compressed_programs_keeps_the_other_forms(lines):
    usual = "    content: {{ file.content | yaml_text(6) }}\n"
    own = (
        f'{{% if file.permissions == "0755" %}}\n    {lines}\n{{% else %}}\n{usual}{{% endif %}}\n'
    )
    templates = Templates.from_texts({USER_DATA: read_shipped(USER_DATA).replace(usual, own)})
    sources = replace(make_sources(), templates=templates)
    assert choose(sources, [TEXT, NO_SCRIPT, SMALLEST]) == NO_SCRIPT
    assert choose(sources, [TEXT, SMALLEST]) == COMPLETE


_WRITE = """
import hashlib, inspect, pathlib
from unittest import mock
from cloudinit.config import cc_write_files
files = merged(sys.stdin.buffer.read())["write_files"]
with tempfile.TemporaryDirectory() as folder, mock.patch.object(util, "chownbyname"):
    moved = [file | {"path": folder + file["path"]} for file in files]
    ssl = [None] * (len(inspect.signature(cc_write_files.write_files).parameters) - 3)
    cc_write_files.write_files("", moved, "root:root", *ssl)
    paths = {file["path"]: pathlib.Path(folder + file["path"]) for file in files}
    result = {
        name: [path.stat().st_mode, hashlib.sha256(path.read_bytes()).hexdigest()]
        for name, path in paths.items()
    }
"""


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_cloud_init_writes_the_same_bytes(version):
    sources = make_sources(f"{BACKUP}renewal: {{}}\n")
    usual, text = (
        run_in(
            version,
            _WRITE,
            render(sources, has_text_programs=is_text).encode_user_data(Encoding.GZIP),
        )
        for is_text in (False, True)
    )
    assert guest.BACKUP_PROGRAM in text
    assert text == usual


@pytest.mark.slow
def test_other_commands_read_and_repeat_this_form(tmp_path):
    flags = ("--target", "generic", "--encoding", "gzip", "--limit", 22_500)
    assert build_repeatably(tmp_path, SMALL + BACKUP, *flags, *EMBED).status == 0
    path = tmp_path / "out/demo/members/demo-1/generic/user-data.gz"
    user_data = gzip.decompress(path.read_bytes()).decode()
    assert COMPRESSED not in user_data

    def run(*words):
        done = Run(*words, "--now", "2026-11-23T15:00:00Z", cwd=tmp_path)
        assert done.status == 0, done.err
        return done.data

    run("check", "c.yaml")
    run("check", "out/demo")
    run("check", path)
    run("diff", "c.yaml", "--exit-code")
    assert run("render", "c.yaml", "--member", "demo-1", "--encoding", "gzip") == path.read_bytes()
    program = files_in(user_data)[guest.BACKUP_PROGRAM]["content"]
    assert Run("inspect", path, "--show-file", guest.BACKUP_PROGRAM, cwd=tmp_path).out == program
    preview = gzip.decompress(run("render", "c.yaml", "--preview", "--encoding", "gzip")).decode()
    assert files_in(preview)[guest.BACKUP_PROGRAM]["content"] == program
