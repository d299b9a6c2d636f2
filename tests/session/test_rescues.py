"""imagegen.session.rescues: choose among the rescues of several members."""

from pathlib import Path

import pytest

from imagegen.session.rescues import Rescue, list_rescues, record_rescue, warn_of_newer_rescue


def rescue(folder: Path, name: str, term: int, index: int, cluster_id: str = "1") -> Path:
    (file := folder / f"{name}.db").write_bytes(b"data")
    record_rescue(file, Rescue(member=name, cluster_id=cluster_id, term=term, index=index, size=4))
    return file


def test_the_term_counts_before_the_index(tmp_path):
    old_leader, behind = rescue(tmp_path, "a", 2, 90), rescue(tmp_path, "b", 3, 40)
    newest = rescue(tmp_path, "c", 3, 50)
    rescue(tmp_path, "other", 9, 99, cluster_id="2")
    assert list(list_rescues(old_leader)) == [newest, behind, old_leader]
    [warning] = warn_of_newer_rescue(old_leader)
    assert warning.hint == f"Restore {newest} instead"
    assert not any(warn_of_newer_rescue(newest))


def test_equal_logs_need_no_warning(tmp_path):
    rescue(tmp_path, "a", 2, 9)
    assert not any(warn_of_newer_rescue(rescue(tmp_path, "b", 2, 9)))


@pytest.mark.parametrize("change", ["deleted", "replaced", "damaged record"])
def test_a_record_that_does_not_describe_its_file_is_ignored(tmp_path, change):
    older, newer = rescue(tmp_path, "a", 2, 9), rescue(tmp_path, "b", 3, 9)
    if change == "deleted":
        newer.unlink()
    else:
        (newer if change == "replaced" else tmp_path / "b.db.rescue.json").write_text("[other]")
    assert list(list_rescues(older)) == [older]
