"""imagegen.inspection.seed.write_files predicts which files cloud-init writes."""

import json

import pytest

from imagegen.inspection.seed.findings import SeedOutcome
from imagegen.inspection.seed.report import SeedReport
from tests.helpers.cloud_init import RELEASES, run_in
from tests.inspection.seed.seeds import (
    KEY,
    assert_warning,
    cloud_config,
    inspect,
)

#: Runs write_files for each document in a new directory, and lists the written files.
_WRITE = """
import json, os, tempfile
from unittest import mock
from cloudinit import util
from cloudinit.config import cc_write_files

result = []
for text in json.load(sys.stdin):
    with tempfile.TemporaryDirectory() as folder, mock.patch.object(util, "chownbyname"):
        os.chdir(folder)
        try:
            cc_write_files.write_files("", util.load_yaml(text)["write_files"], "root:root")
        except Exception:
            pass
        result.append(sorted(os.listdir()))
"""
#: Lines with unusual types for an otherwise sound entry.
TYPES = (
    "content: {log-driver: json-file}", "content: 10", "content: 0", "content: yes",
    "content: [a]", "content: []", "content: 2026-01-01", "content:", "content: !!binary YQ==",
    "content: ''", "owner: [root]", "owner: 12", "owner:", "owner: root", "encoding: [b64]",
    "encoding: 12", "encoding:", "encoding: b64", "encoding: b64\n  content: a", "path: 12",
    "path: [a]", "path:", "permissions: [1]", "permissions: yes",
)  # fmt: skip


@pytest.mark.programs
def test_values_that_make_cloud_init_stop_writing_files() -> None:
    """The outcomes agree with the files that each release of cloud-init writes."""
    texts = [
        "#cloud-config\nwrite_files:\n- path: one\n  content: YQ==\n"
        f"- path: two\n  {line}\n- path: three\n"
        for line in TYPES
    ]
    written = [set(map(tuple, each)) for each in zip(*_run_write_files(texts), strict=True)]
    for line, text, written_files in zip(TYPES, texts, written, strict=True):
        report = inspect(text.encode())
        assert report.user_data
        outcomes = {file.path: file.outcome for file in report.user_data.files}
        for path in ("one", "two", "three"):
            was_written = {path in files for files in written_files}
            expected = (
                SeedOutcome.UNKNOWN
                if len(was_written) > 1
                else SeedOutcome.USED
                if True in was_written
                else SeedOutcome.DROPPED
            )
            assert outcomes.get(path, SeedOutcome.DROPPED) is expected, (line, path)
        assert any("stops writing" in problem.what for problem in report.problems) == (
            outcomes.get("three") is not SeedOutcome.USED
        ), line


def _run_write_files(texts: list[str]) -> list[list[list[str]]]:
    return [run_in(version, _WRITE, json.dumps(texts).encode()) for version in RELEASES]


class TestWriteFiles:
    @pytest.mark.parametrize(
        ("entry", "mode"),
        [
            ("permissions: '0600'", "0600"),
            ("permissions: '600'", "0600"),
            ("permissions: 0600", "0600"),
            ("permissions: 0o600", "0600"),
            ("{}", "0644"),
        ],
    )
    def test_correct_modes(self, entry: str, mode: str) -> None:
        report = self.inspect_entry(entry)
        assert report.problems == ()
        assert report.user_data is not None
        assert report.user_data.files[0].mode == mode

    @pytest.mark.parametrize(
        ("entry", "what", "mode"),
        [
            (
                "permissions: 600",
                "600 without quotes is read as decimal, which gives mode 1130",
                "1130",
            ),
            ("permissions: 644", "which gives mode 1204", "1204"),
            ("permissions: u=rw", "not an octal mode", "0644"),
            ("permissions: '0888'", "not an octal mode", "0644"),
            ("permissions: .inf", "not an octal mode", "0644"),
        ],
    )
    def test_incorrect_modes(self, entry: str, what: str, mode: str) -> None:
        report = self.inspect_entry(entry)
        assert_warning(report, rf"write_files\[0\].permissions: .*{what}", "seed.iso/user-data:5")
        assert report.user_data is not None
        assert report.user_data.files[0].mode == mode

    @pytest.mark.parametrize("permissions", [{}, {"permissions": "0644"}])
    def test_a_private_key_that_all_users_can_read(self, permissions: dict[str, str]) -> None:
        entry = {"path": "/k", "content": KEY, **permissions}
        assert_warning(inspect(cloud_config(write_files=[entry])), "all users can read")

    @pytest.mark.parametrize("owner", ["root", "root:adm", "www-data:www-data"])
    def test_owners_every_image_has(self, owner: str) -> None:
        assert self.inspect_entry(f"owner: '{owner}'").problems == ()

    @pytest.mark.parametrize(
        ("owner", "what"),
        [("0:0", "a number"), ("root:0", "a number"), ("etcd:etcd", "etcd may not exist yet")],
    )
    def test_owners_that_stop_it(self, owner: str, what: str) -> None:
        assert_warning(self.inspect_entry(f"owner: '{owner}'"), what, "seed.iso/user-data:5:10")

    def test_deferred_files_may_belong_to_anyone(self) -> None:
        assert self.inspect_entry("owner: etcd:etcd\n  defer: true").problems == ()

    @pytest.mark.parametrize(
        ("entry", "what"),
        [
            ("encoding: base32", "unknown"),
            ("encoding: b64\n  content: a", "not base64"),
            ("encoding: gzip\n  content: a", "not gzip"),
            ("path: etc/passwd", "not an absolute path"),
            ("content: |\n    -----BEGIN CERTIFICATE-----\n    AAAA\n    -----END CERTIFICATE-----",
             "unreadable certificate"),
        ],
    )  # fmt: skip
    def test_other_faults(self, entry: str, what: str) -> None:
        path = "" if entry.startswith("path") else "path: /x\n  "
        content = f"#cloud-config\nwrite_files:\n- {path}{entry}\n"
        assert_warning(inspect(content.encode()), what)

    def test_an_entry_without_a_path(self) -> None:
        assert_warning(inspect(cloud_config(write_files=[{"content": "a"}])), "no path")

    @staticmethod
    def inspect_entry(entry: str) -> SeedReport:
        content = f"#cloud-config\nwrite_files:\n- path: /x\n  content: a\n  {entry}\n"
        return inspect(content.replace("  {}\n", "").encode())
