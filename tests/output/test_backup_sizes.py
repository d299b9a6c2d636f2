"""User-data with backups is not larger than in 0.10.0, so each payload that fitted still fits."""

import pytest

from tests.output.sized_specs import BACKUP, EMBED, SMALL, build_repeatably


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("target", "file", "released_size"),
    [
        ("azure", "user-data", 41_069),  # compact
        ("gce", "user-data", 69_625),  # readable
        ("hetzner", "user-data.gz.b64", 31_856),
    ],
)
def test_a_payload_with_backups_has_not_grown(target, file, released_size, tmp_path):
    run = build_repeatably(tmp_path, SMALL + BACKUP, "--target", target, *EMBED)
    assert run.status == 0, run.err
    assert (tmp_path / "out/demo/members/demo-1" / target / file).stat().st_size <= released_size
