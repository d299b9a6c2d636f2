"""Find the seed from which a member of an earlier version has booted."""

import os

from imagegen.on_member.scripts import seed_notes


def test_the_instance_id_is_from_the_best_source_that_exists(tmp_path, monkeypatch):
    monkeypatch.setattr(seed_notes, "CONFIG", tmp_path / "member.json")
    config = {"root": str(tmp_path)}
    assert seed_notes.find_seed_id(config) == "unknown-g1"
    for seconds, name in enumerate("bca"):
        (mark := tmp_path / f"var/lib/imagegen/finished-{name}").mkdir(parents=True)
        os.utime(mark, (0, seconds))
    assert seed_notes.find_seed_id(config) == "a"
    (tmp_path / "member.json").write_text('{"instance_id": "a-0123456789abcdef-g2r1"}')
    assert seed_notes.find_seed_id(config) == "a-0123456789abcdef-g2r1"
