"""Test imagegen.documents.templates: values stay the same through a template."""

import json
import re
import shutil

import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from imagegen.base.problems import ImagegenError
from imagegen.base.yaml import format_yaml_scalar
from imagegen.documents.templates import (
    NAMES,
    Templates,
    export_templates,
    format_yaml_block,
    format_yaml_text,
    read_shipped,
)
from tests.conftest import TEMPLATES
from tests.helpers.command import Run, spec_of

# Neither YAML nor UTF-8 can contain lone surrogates.
TEXT = st.text(st.characters(exclude_categories=["Cs"]))


@given(TEXT)
def test_any_text_survives_the_yaml_filter(text):
    """Format any text as a quoted scalar on one line."""
    written = format_yaml_scalar(text)
    assert yaml.safe_load(written) == text
    assert "\n" not in written


@given(TEXT, st.sampled_from([2, 6]))
def test_any_text_survives_as_content(text, indent):
    """Format any file content as a block or quoted scalar."""
    document = f"content:\n- key: {format_yaml_text(text, indent)}\n"
    if indent == 2:
        document = f"key: {format_yaml_text(text, indent)}\n"
        assert yaml.safe_load(document) == {"key": text}
    else:
        assert yaml.safe_load(document) == {"content": [{"key": text}]}


FLOATS = st.floats(allow_nan=False, allow_infinity=False)


@settings(deadline=None)
@example({"\u0100" * 400: None})
@example([1e-05, 1e16])
@given(
    st.recursive(
        TEXT | st.integers() | st.booleans() | st.none() | FLOATS,
        lambda child: st.lists(child) | st.dictionaries(TEXT, child),
        max_leaves=10,
    )
)
def test_any_structure_survives(value):
    """Format lists and mappings in flow and in block style."""
    assert yaml.safe_load(format_yaml_scalar(value)) == value
    assert yaml.safe_load(format_yaml_block(value)) == value


def test_pem_is_readable_in_the_document():
    """Keep ordinary text readable."""
    pem = "-----BEGIN CERTIFICATE-----\nMIIB\n\n-----END CERTIFICATE-----\n"
    assert format_yaml_text(pem, 2).startswith("|\n  -----BEGIN CERTIFICATE-----\n  MIIB\n")


@pytest.mark.parametrize(
    "text", ["yes", "no", "0600", "1.10", "12:30:45", "~", "", "null", "{{ x }}"]
)
def test_words_with_a_special_meaning_in_yaml_stay_text(text):
    """Quote words that YAML would read as another type."""
    assert yaml.safe_load(format_yaml_scalar(text)) == text


def test_all_templates_are_shipped():
    """Compare the list of templates with the files."""
    files = {path.name for path in TEMPLATES.iterdir()} - {"README.md", "__pycache__"}
    assert files == set(NAMES)


def test_an_undefined_variable_is_an_error(tmp_path):
    """Raise an error for an undefined variable, instead of rendering an empty string."""
    (tmp_path / "hosts.j2").write_text("{{ host }}\n")
    with pytest.raises(ImagegenError, match="'host' is undefined"):
        Templates(tmp_path).render("hosts.j2", hosts=[])


def test_a_broken_template_is_named_with_its_line(tmp_path):
    """Report the template and line without a traceback."""
    (tmp_path / "hosts.j2").write_text("\n\n{% if %}\n")
    with pytest.raises(ImagegenError) as caught:
        Templates(tmp_path).render("hosts.j2", hosts=[])
    assert caught.value.problems[0].where == "hosts.j2:3"


def test_a_users_template_replaces_the_shipped_one(tmp_path):
    """Replace only the templates in the user's directory."""
    (tmp_path / "hosts.j2").write_text("127.0.0.1 localhost\n")
    templates = Templates(tmp_path)
    assert templates.render("hosts.j2") == "127.0.0.1 localhost\n"
    assert "#cloud-config" in (TEMPLATES / "user-data.yaml.j2").read_text()


def test_a_template_that_changes_is_compiled_again(tmp_path):
    """Compile templates once for all clusters, and again after a change."""
    shipped = Templates().render("hosts.j2", hosts=[("192.0.2.1", ("a",))])
    for text in ("one", "second", ""):
        (tmp_path / "hosts.j2").write_text(text)
        assert Templates(tmp_path).render("hosts.j2") == text
    (tmp_path / "hosts.j2").unlink()
    assert Templates(tmp_path).render("hosts.j2", hosts=[("192.0.2.1", ("a",))]) == shipped


def test_an_unknown_file_name_is_an_error(tmp_path):
    """Report a misspelt file name, which would have no effect."""
    (tmp_path / "userdata.j2").write_text("x")
    with pytest.raises(ImagegenError) as caught:
        Templates(tmp_path)
    assert "userdata.j2" in caught.value.problems[0].where


def test_an_unreadable_template_is_an_error(tmp_path):
    """Do not silently use the shipped template."""
    (tmp_path / "hosts.j2").mkdir()
    with pytest.raises(ImagegenError, match="cannot read"):
        Templates(tmp_path)


def test_a_missing_directory_is_an_error(tmp_path):
    """Raise an error instead of using the shipped templates."""
    with pytest.raises(ImagegenError):
        Templates(tmp_path / "nowhere")


def test_export_is_the_shipped_set_and_overwrites_nothing(tmp_path):
    """Export templates that work unchanged, and do not overwrite files."""
    export_templates(tmp_path / "mine")
    assert {path.name for path in (tmp_path / "mine").iterdir()} == {*NAMES, "README.md"}
    Templates(tmp_path / "mine")
    with pytest.raises(ImagegenError, match="already exist"):
        export_templates(tmp_path / "mine")


@pytest.mark.parametrize("value", ["", "a b", "a\nb", 'a"b'])
def test_invalid_words_for_a_unit_are_errors(tmp_path, value):
    """Reject a value that systemd would split or misread."""
    (tmp_path / "hosts.j2").write_text("{{ value | unit }}")
    with pytest.raises(ImagegenError, match="cannot be used in a systemd unit"):
        Templates(tmp_path).render("hosts.j2", value=value)


def test_percent_signs_in_a_unit_are_escaped(tmp_path):
    """Double a percent sign, which systemd reads as a single one."""
    (tmp_path / "hosts.j2").write_text("{{ value | unit }}")
    assert Templates(tmp_path).render("hosts.j2", value="/a%b") == "/a%%b"


@pytest.mark.parametrize(
    ("text", "line"), [("{{ no }}", ""), ("{{ '' | unit }}", ""), ("{{", ":1")]
)
def test_an_error_names_the_included_template_that_has_it(text, line):
    texts = {"hosts.j2": "{% include 'etcd.env.j2' %}", "etcd.env.j2": text}
    with pytest.raises(ImagegenError) as caught:
        Templates.from_texts(texts).render("hosts.j2")
    assert caught.value.problems[0].where == f"etcd.env.j2{line}"


def test_the_readme_has_the_result_of_each_template():
    results = (TEMPLATES / "README.md").read_text().partition("## Variables")[0]
    assert [name for name in NAMES if f"`{name}`" not in results] == []


def test_a_template_must_be_text(tmp_path):
    (tmp_path / "hosts.j2").write_bytes("# größer\n".encode("latin-1"))
    with pytest.raises(ImagegenError, match="UTF-8"):
        Templates(tmp_path)


@pytest.mark.parametrize("name", ["firstboot.py", "apply.sh.j2"])
def test_a_program_among_the_templates_is_an_error(name, tmp_path):
    (tmp_path / "own").mkdir()
    (tmp_path / "own" / name).write_text("# changed\n")
    (tmp_path / "cluster.yaml").write_text(spec_of("c") + "templates: own\n")
    for command in ("check", "build"):
        run = Run(command, cwd=tmp_path)
        assert (run.status, run.err.count(f"{name}: is not a known template")) == (1, 1), run.err
    with pytest.raises(ImagegenError, match="--forget templates"):  # a copy in the store
        Templates.from_texts({name: "# changed\n"})


def test_a_renewal_must_not_wait_for_etcd(tmp_path):
    (tmp_path / "own").mkdir()
    unit = read_shipped(name := "imagegen-renewal.service.j2")
    (tmp_path / "own" / name).write_text(unit.replace("After=", "After=etcd.service "))
    (tmp_path / "cluster.yaml").write_text(spec_of("c") + "templates: own\nrenewal: {}\n")
    run = Run("build", cwd=tmp_path)
    assert (run.status, "waits for etcd" in run.err) == (1, True)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("name", "text"),
    [("firstboot.py", "print()"), ("bootcmd.sh.j2", "{{ marks }}"), ("hosts.j2", "# none")],
    ids=["program", "removed value", "incomplete"],
)
@pytest.mark.parametrize("is_stored", [False, True], ids=["directory", "store's copy"])
def test_an_outdated_template_is_named_with_a_way_out(name, text, is_stored, tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    (own := tmp_path / "own").mkdir()
    (own / "meta-data.yaml.j2").write_text(read_shipped("meta-data.yaml.j2") + "# ours\n")
    assert Run("build", "c.yaml", "--templates", "own", cwd=tmp_path).status == 0
    shutil.rmtree(tmp_path / "out")
    (own / name).write_text(text)
    if is_stored:
        build = json.loads((path := tmp_path / "pki/c/build.json").read_text())
        build["templates"]["files"][name] = text
        path.write_text(json.dumps(build))
        shutil.rmtree(own)
    for command in ("check", "build"):
        run = Run(command, "c.yaml", cwd=tmp_path)
        assert (run.status, f"{name}: " in run.err) == (1, True), run.err
    if is_stored:
        [way_out] = re.findall(r"imagegen (build .*--forget .*)", run.err)
        assert Run(*way_out.split(), cwd=tmp_path).status == 0
    else:
        assert re.search("Move this file|delete your copy", run.err)
        (own / name).unlink()
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
