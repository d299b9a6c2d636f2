"""Each content of the releases is stored once, and each release can be read whole."""

from tests.releases.files import (
    FIXTURES,
    list_versions,
    read_release,
    read_tree,
    store_release,
)


def test_a_release_stores_only_its_new_contents(tmp_path):
    first, second = {"a": b"1", "b/c": b"1"}, {"a": b"2", "d": b"1"}
    store_release(tmp_path / "1.0", first)
    store_release(tmp_path / "2.0", second)
    assert [name for name in read_tree(tmp_path) if "json" not in name] == ["1.0/a", "2.0/a"]
    assert (read_release(tmp_path / "1.0"), read_release(tmp_path / "2.0")) == (first, second)


def test_the_table_names_every_recorded_release():
    assert {folder.name for folder in FIXTURES.glob("[0-9]*")} <= {*list_versions()}
