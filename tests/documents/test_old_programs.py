"""Test imagegen.documents.old_programs: programs that users exported from imagegen 0.2.0."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.day2.rollout.old_scripts import UPGRADE_PROGRAMS
from imagegen.documents.contents import Sources
from imagegen.documents.firstboot_config import render_program
from imagegen.documents.old_programs import load_script_programs, prepare_firstboot
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from tests.conftest import FROZEN, NOW, make_cluster
from tests.helpers.command import spec_of
from tests.helpers.releases import install_section


@pytest.mark.parametrize(
    ("name", "function"),
    [("firstboot.py", "connect"), ("ask_member.py", "connect"), ("etcd_unit.py", "restart")],
)
def test_a_program_that_does_not_fit_is_rejected_by_name(
    tmp_path: Path, name: str, function: str
) -> None:
    """Either file can be the outdated one."""
    text = (FROZEN / name).read_text()
    (tmp_path / name).write_text(text.replace(function, "other"))
    with pytest.raises(ImagegenError, match=f"{function}|other") as caught:
        load_script_programs(Templates(tmp_path), UPGRADE_PROGRAMS)
    assert caught.value.problems[0].where == name


def test_an_invalid_program_is_named_with_its_line():
    with pytest.raises(ImagegenError, match="Python") as caught:
        prepare_firstboot("#!\n# part x\n# end of part x\ndef f(:\n")
    assert caught.value.problems[0].where == "firstboot.py:4"


def test_a_program_that_cannot_be_shortened_keeps_its_comments():
    odd = "#!\nx = 1 .real  # why\n"
    assert prepare_firstboot(odd).endswith(odd.removeprefix("#!\n"))


def test_only_selected_parts_are_included():
    parted = "#!\na = 1\n# part x: why\nb = 2\n# end of part x\nc = 3\n"
    assert prepare_firstboot(parted, frozenset()).splitlines()[2:] == ["a=1", "c=3"]
    assert prepare_firstboot(parted, frozenset("x")).splitlines()[2:] == ["a=1", "b=2", "c=3"]


def test_a_program_for_other_settings_is_rejected():
    """That of 0.1.0 would end on the member, because its settings are missing there."""
    with pytest.raises(ImagegenError, match="address_timeout") as caught:
        prepare_firstboot('#!\nprint(config["member"], config["address_timeout"])\n')
    assert caught.value.problems[0].where == "firstboot.py"


@pytest.mark.parametrize(
    ("more", "secrets", "parts"),
    [
        ("", "embed", {"packages"}),
        ("", "split", {"packages", "discs"}),
        ("", "external", {"packages"}),
        (install_section("3.6.17"), "embed", {"copies", "discs"}),
    ],
)
def test_a_member_gets_the_parts_that_it_needs(more, secrets, parts):
    names = ("second", "copies", "packages", "discs", "backup", "tokens")
    source = "#!\n" + "".join(f"# part {name}\n{name}\n# end of part {name}\n" for name in names)
    cluster, templates = (
        make_cluster(spec_of("c") + more),
        Templates.from_texts({"firstboot.py": source}),
    )
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    sources = Sources(
        cluster=cluster, member=cluster.members[0], pki=pki, templates=templates, secrets=secrets
    )
    assert set(render_program(sources).splitlines()[2:]) == parts
    # Only today's program can wait for a disk and for files at once.
    assert bool(sources.keys_label) is (secrets == "split")
    assert bool(replace(sources, templates=Templates()).keys_label) is (secrets != "embed")
