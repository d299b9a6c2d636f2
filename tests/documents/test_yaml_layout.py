"""A site's files and scripts keep their lines in user-data, and their exact content."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from imagegen.base.yaml import LOADER
from imagegen.documents.yaml_layout import format_yaml_entry
from tests.helpers.command import Run, spec_of


@given(st.text(' \t\n\r\\"#:-|aä\x85\u2028'))
def test_every_text_survives(text):
    entries = [text, ["sh", "-c", text], {"content": text, "append": True}]
    document = "".join(f"  - {format_yaml_entry(entry)}\n" for entry in entries)
    assert document.isascii()
    assert yaml.safe_load(document) == yaml.load(document, LOADER) == entries


@pytest.mark.parametrize("line", ['echo "step"', "\techo step", "  echo step ä "])
def test_a_script_of_the_site_is_shown_line_by_line(line, tmp_path):
    (tmp_path / "site.sh").write_text("#!/bin/sh" + f"\n{line}" * 30, encoding="utf-8")
    (tmp_path / "cluster.yaml").write_text(spec_of("c") + "extra_user_data: [site.sh]\n")
    lines = Run("render", "--preview", cwd=tmp_path).out.splitlines()
    assert sum("echo" in shown and "step" in shown for shown in lines) == 30
