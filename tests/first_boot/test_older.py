"""Run members with seeds of earlier versions together with new ones."""

from pathlib import Path

import pytest
import yaml

from imagegen.documents import guest
from imagegen.media.encodings import get_file_text
from tests.fixtures.older import VERSIONS, read_user_data
from tests.harness.loopback.members import Loopback
from tests.harness.waiting import eventually


@pytest.fixture(params=VERSIONS)
def older(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """Return the path of an earlier version's first-boot program."""
    text = read_user_data(request.param)
    [program] = [f for f in yaml.safe_load(text)["write_files"] if f["path"] == guest.PROGRAM]
    path = tmp_path / "older.py"
    path.write_text(get_file_text(program))
    return path


@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.full
def test_seeds_of_two_versions_form_one_cluster(
    loopback: Loopback, older: Path, number: int
) -> None:
    """Form a cluster in which both versions of the program understand each other."""
    for member in loopback.members[:number]:
        member.program = older
    for member in loopback.members:
        member.boot()
    for member in loopback.members:
        eventually(lambda member=member: member.put("formed", "yes"), seconds=60)
