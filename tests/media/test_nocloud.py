"""imagegen.media.nocloud does not build seeds that cloud-init would ignore."""

import pytest

from imagegen.media.iso_reader import read_seed
from imagegen.media.nocloud import build_seed
from imagegen.media.seed_files import SIZE_LIMIT, SeedError
from tests.media.seeds import FILES, WHEN


@pytest.mark.parametrize("label", ["cidata", "CIDATA", "etcd-seed"])
def test_labels(label: str) -> None:
    assert read_seed(build_seed(FILES, when=WHEN, label=label)).label == label


@pytest.mark.parametrize(
    ("files", "what"),
    [
        ({"user-data": b""}, "without meta-data"),
        ({"meta-data": b""}, "without user-data"),
        ({**FILES, "user_data": b""}, "'user_data'"),
        ({**FILES, "user-data": bytes(SIZE_LIMIT)}, "total more than"),
    ],
)
def test_rejects_seeds_that_cloud_init_would_ignore(files: dict[str, bytes], what: str) -> None:
    with pytest.raises(SeedError, match=what):
        build_seed(files, when=WHEN)
