"""A distribution whose updates have ended."""

import pytest

from tests.helpers.command import Run, spec_of


@pytest.mark.parametrize(
    ("name", "day", "is_named", "status"),
    [
        ("ubuntu-26.10", "2027-07-15", False, 0),
        ("ubuntu-26.10", "2027-07-16", True, 1),
        ("debian-12", "2028-07-01", True, 0),  # one can buy further updates
    ],
)
def test_check_reports_it_after_its_last_day(tmp_path, name, day, is_named, status):
    (tmp_path / "c.yaml").write_text(f"{spec_of('c')}distribution: {name}\n")
    run = Run("check", "c.yaml", "--strict", "--verbose", "--now", f"{day}T12:00:00Z", cwd=tmp_path)
    assert (f"support for {name} ended" in run.out + run.err, run.status) == (is_named, status)


def test_the_lab_does_not_offer_its_image(tmp_path):
    offered = Run("lab", "images", cwd=tmp_path).out.split()
    assert "debian-14" in offered
    assert "ubuntu-25.10" not in offered
