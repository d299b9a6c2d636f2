"""Config drives are checked as a whole, and compared with cloud-init's reader."""

from pathlib import Path

import pytest

from imagegen.inspection.path_check import check_path
from imagegen.inspection.seed.inspect import inspect_seed, inspect_source
from imagegen.inspection.seed.source import read_source
from imagegen.media.iso_writer import build_image
from tests.conftest import NOW
from tests.helpers.cloud_init import RELEASES, run_in
from tests.inspection.seed.seeds import CLEAN

META, VALID = "latest/meta_data.json", b'{"uuid": "u"}'
#: The files below openstack/ besides user-data, and the reason why cloud-init rejects the drive.
DRIVES: list[tuple[dict[str, bytes], str]] = [
    ({META: VALID}, ""),
    ({META: VALID, "2020-10-14/meta_data.json": b"", "latest/vendor_data.json": b"{}"}, ""),
    ({}, "meta_data.json is missing"),
    ({"latest/meta-data.json": VALID}, "meta_data.json is missing"),
    ({META: b"uuid: u\n"}, "not valid JSON"),
    ({META: b""}, "not valid JSON"),
    ({META: b"\xef\xbb\xbf" + VALID}, "not valid JSON"),
    ({META: b'{"instance-id": "u"}'}, "uuid is missing"),
    ({META: b'["uuid"]'}, "not a JSON object"),
    ({META: VALID, "latest/network_data.json": b"version: 2\n"}, "not valid JSON"),
    ({META: VALID, "2018-08-27/user_data": CLEAN}, "2018-08-27/meta_data.json is missing"),
    (
        {META: b'{"uuid": "u", "files": [{"path": "/a", "content_path": "/content/0"}]}'},
        "0 is missing",
    ),
]


def list_files(files: dict[str, bytes]) -> dict[str, bytes]:
    return {
        f"openstack/{name}": data for name, data in ({"latest/user_data": CLEAN} | files).items()
    }


def write_folder(folder: Path, files: dict[str, bytes]) -> Path:
    for name, data in list_files(files).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    return folder


@pytest.mark.parametrize(("files", "reason"), DRIVES)
def test_the_whole_drive_is_checked(files: dict[str, bytes], reason: str, tmp_path: Path) -> None:
    image = build_image(list_files(files), when=NOW, label="config-2")
    folder = write_folder(tmp_path, files)
    for report in (inspect_seed(image, source="d.iso"), inspect_source(read_source(folder))):
        assert [reason in problem.what for problem in report.problems] == [True] * bool(reason)
        assert report.outcome == ("dropped" if reason else "used")
    assert bool(check_path(folder, now=NOW)) == bool(reason)


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_cloud_init_rejects_the_same_drives(version: str, tmp_path: Path) -> None:
    code = """
from cloudinit.sources.DataSourceConfigDrive import openstack, read_config_drive
try:
    result = bool(read_config_drive(sys.stdin.read()))
except (openstack.NonReadable, openstack.BrokenMetadata):
    result = False
"""
    for number, (files, reason) in enumerate(DRIVES):
        folder = write_folder(tmp_path / str(number), files)
        assert run_in(version, code, bytes(folder)) == (not reason), files


@pytest.mark.parametrize(
    ("label", "more"), [("data", {}), ("config-2", {"latest/network_data.json": b'{"links": 1}'})]
)
def test_what_is_not_checked_is_not_known(label: str, more: dict[str, bytes]) -> None:
    image = build_image(list_files({META: VALID} | more), when=NOW, label=label)
    report = inspect_seed(image, source="d.iso")
    assert report.accepted
    assert report.instance_id == "u"
    assert "cannot tell" in report.lines()[0]


def test_user_data_under_another_name_is_an_error() -> None:
    files = {f"openstack/{META}": VALID, "openstack/latest/user-data": CLEAN}
    [problem] = inspect_seed(build_image(files, when=NOW, label="config-2"), source="d").problems
    assert problem.hint == "rename it to openstack/latest/user_data"
