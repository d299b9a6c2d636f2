"""Seeds that exceed a limit of imagegen: the message names it, and does not blame the seed."""

from email.mime.multipart import MIMEMultipart
from email.mime.text import MIMEText
from pathlib import Path

import pytest

from imagegen.inspection.path_check import check_path
from imagegen.inspection.seed import cloud_config_keys
from imagegen.inspection.seed.findings import PROBLEM_LIMIT
from imagegen.media.iso_writer import build_image
from imagegen.media.seed_files import SeedError
from tests.conftest import NOW
from tests.inspection.seed.seeds import inspect

FILES = "".join(f"- {{path: /srv/{number}, content: a}}\n" for number in range(4100))


def join_parts(number: int) -> str:
    message = MIMEMultipart()
    for _ in range(number):
        message.attach(MIMEText("#!/bin/sh\n", "x-shellscript"))
    return str(message)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("user_data", "limit"),
    [
        (f"#cloud-config\nwrite_files:\n{FILES}", "more than 20,000 values"),
        (f"#cloud-config\na: {'[' * 101}{']' * 101}\n", "more than 100 levels deep"),
        (f"#cloud-config\na: {'1' * 101}\n", "more than 100 digits"),
        (f"#!/bin/sh\n{'#' * 30_000_000}", "larger than 16 MiB"),
        (f"#!/bin/sh\n{'#' * 5_000_000}", "larger than 4 MiB"),
        (join_parts(65), "more than 64 parts"),
    ],
    ids=["values", "depth", "digits", "size", "script size", "parts"],
)
def test_user_data(tmp_path: Path, user_data: str, limit: str) -> None:
    (tmp_path / "meta-data").write_text("instance-id: a\n")
    (tmp_path / "user-data").write_text(user_data)
    [problem] = check_path(tmp_path, now=NOW)
    assert limit in problem.what


def test_an_image_with_many_files() -> None:
    """A built image is read again, so the limit also applies there."""
    files = {f"a-file-with-a-long-name-{number}": b"" for number in range(560)}
    with pytest.raises(SeedError, match="64 KiB"):
        build_image(files, when=NOW, label="cidata")


def test_unknown_keys_beyond_the_limit_are_not_explained(monkeypatch: pytest.MonkeyPatch) -> None:
    """Comparing thousands of keys with all others takes a minute."""
    explained = []

    def explain(key: object, *_: object) -> tuple[str, str]:
        explained.append(key)
        return "unknown", "remove it"

    monkeypatch.setattr(cloud_config_keys, "explain_unknown_key", explain)
    text = "#cloud-config\n" + "".join(f"key{number}: 1\n" for number in range(1000))
    assert len(inspect(text.encode()).problems) == PROBLEM_LIMIT
    assert len(explained) == PROBLEM_LIMIT
