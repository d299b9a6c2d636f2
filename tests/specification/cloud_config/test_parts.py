"""`extra_user_data` as files and mappings."""

import gzip
import shutil
import subprocess

import pytest
import yaml

from imagegen.base.problems import ImagegenError
from imagegen.inspection.seed.write_files import decode_content
from imagegen.specification.read import parse_spec
from tests.conftest import EXAMPLES
from tests.docs.pages import list_shell_lines, read_section
from tests.helpers.command import Run, spec_of
from tests.helpers.terraform import install_program


@pytest.fixture
def read(tmp_path):
    def read(setting, **files):
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        (tmp_path / "c.yaml").write_text(text := f"{spec_of('c')}extra_user_data: {setting}\n")
        return parse_spec(text, source=str(tmp_path / "c.yaml"))[0].extra_user_data

    return read


def test_parts_are_merged_in_order(read):
    first = (
        "#cloud-config\nruncmd: [a]\napt: {conf: x}\ntimezone: UTC\nfqdn: a.test\npackages: [jq]"
    )
    second = "runcmd: [c]\napt: {proxy: 'http://p'}\ntimezone: CET\npackages:"
    config = read("[a, {runcmd: [b], fqdn: null}, b, c]", a=first, b=second, c="#cloud-config")
    assert config == {
        "runcmd": ["a", "b", "c"],
        "apt": {"conf": "x", "proxy": "http://p"},
        "timezone": "CET",
        "packages": ["jq"],
    }


def test_a_script_runs_in_its_turn_and_its_failure_is_reported(read, tmp_path):
    script = "#!/bin/sh\r\necho 'b: ä'\r\nexit 3\r\n"
    config = read("[{runcmd: [echo a]}, it's $(x), {runcmd: [echo c]}]", **{"it's $(x)": script})
    [file] = config["write_files"]
    (tmp_path / "script").write_text(file["content"])
    (tmp_path / "script").chmod(int(file["permissions"], 8))
    commands = "\n".join(config["runcmd"]).replace(file["path"], "./script").replace("/dev/", "")
    output = subprocess.check_output(("sh", "-c", commands), cwd=tmp_path, text=True)
    assert output == "a\nb: ä\nc\n"
    assert "has failed" in (tmp_path / "console").read_text()


@pytest.mark.parametrize(
    ("text", "place", "way"),
    [
        ("#cloud-config\npreserve_hostname: true", "2:20", "{preserve_hostname: null}"),
        ("runcmd:\n  - a\n  - b: c", "3:5", "quote it"),
        ("runcmd: [a]\nruncmd: [b]", "2:1", ""),
        ("runcmd: a", "1:9", "lists"),
        ("a: [\n", "2:1", ""),
        ("a: &a {a: *a}", "1:4", "values"),
        ("apt-get update", "1:1", "#!"),
        ("## template: jinja\n#cloud-config\n", "1:1", "${imagegen.name}"),
        ("#include\nhttps://example.org/a", "1:1", "download"),
        ("Content-Type: multipart/mixed\n\n--a", "1:1", "each part"),
        ("#cloud-boothook\n#!/bin/sh", "1:1", "bootcmd"),
    ],
)
def test_an_error_names_the_file_its_line_and_the_way(read, tmp_path, text, place, way):
    with pytest.raises(ImagegenError) as caught:
        read("[{runcmd: [x]}, base]", base=text)
    [problem] = caught.value.problems
    assert (problem.where, problem.excerpt) == (f"{tmp_path}/base:{place}", "")
    assert way in problem.hint


@pytest.mark.parametrize(
    "setting", ["absent", ".", "!include base", "[[base]]", "[1]", "https://a.test"]
)
def test_a_part_that_is_not_a_file_is_refused(read, setting):
    with pytest.raises(ImagegenError, match=r"c\.yaml:\d+"):
        read(setting, base="")


@pytest.mark.parametrize(("more", "encode"), [({}, bytes), ({"encoding": "gzip"}, gzip.compress)])
def test_binary_content_arrives_unchanged(read, more, encode):
    base = yaml.safe_dump(
        {"write_files": [{"path": "/a", "content": encode(b"\xff" * 99), **more}]}
    )
    [file] = read("base", base=base)["write_files"]
    assert decode_content(file) == b"\xff" * 99


def test_the_build_warns_and_the_backup_has_the_file(read, tmp_path):
    read("base", base="#cloud-config\npakages: [jq]")
    assert "warning: base:2:1" in Run("build", "c.yaml", cwd=tmp_path).err
    assert Run("store", "backup", "b.tgz", cwd=tmp_path).status == 0
    (tmp_path / "new").mkdir()
    assert Run("store", "restore", "../b.tgz", cwd=tmp_path / "new").status == 0
    assert Run("build", "c.yaml", cwd=tmp_path / "new").status == 0
    assert "pakages" in (tmp_path / "new/out/c/members/c-1/user-data").read_text()


@pytest.mark.parametrize(
    "setting",
    [
        "\n  ## template: jinja\n  runcmd: ['echo {{ v1.local_hostname }}']",
        "\n  #include https://example.org/base",
        "{runcmd: ['echo ${imagegen.host}']}",
    ],
)
def test_what_members_would_not_fill_in_blocks_new_seeds(setting):
    _, warnings = parse_spec(f"{spec_of('c')}extra_user_data: {setting}\n", source="c.yaml")
    assert [problem.blocks_seeds for problem in warnings].count(True) == 1


@pytest.mark.parametrize(
    "text", ["{% if admin %}", "timezone: UTC\n%{ if admin ~}", "password: {{ secret }}"]
)
def test_a_template_of_another_tool_is_named(read, text):
    with pytest.raises(ImagegenError, match=r"seems to be a template.*Render it"):
        read("[base]", base=f"#cloud-config\n{text}\n")


def test_only_a_faulty_file_with_tags_is_taken_for_a_template(read):
    assert read("[base]", base="runcmd: ['docker ps --format {{.ID}}']")["runcmd"]
    with pytest.raises(ImagegenError) as caught:
        read("[base]", base="runcmd: [a")
    assert "seems to be" not in str(caught.value)


def test_the_header_of_jinja_is_removed_last(read):
    with pytest.raises(
        ImagegenError, match=r"hint: [rR]eplace each .* remove the line \S+ template"
    ):
        read("[base]", base="## template: jinja\n#cloud-config\nfqdn: '{{ v1.local_hostname }}'")


@pytest.mark.parametrize("key", ["apt_proxy", "apt_mirror", "apt_sources"])
def test_an_old_key_for_apt_is_not_called_ignored(key, tmp_path):
    (tmp_path / "c.yaml").write_text(f"{spec_of('c')}extra_user_data: {{{key}: 'http://a.test'}}")
    messages = Run("check", "c.yaml", cwd=tmp_path).err
    assert f"{key} is deprecated" in messages
    assert "below `apt`" in messages


@pytest.mark.parametrize(
    ("more", "is_ignored"),
    [("", False), ("  apt: {conf: x}", True), ("install: {apt: {mirror: 'http://m.test'}}", True)],
)
def test_the_new_key_for_apt_disables_the_old_ones(more, is_ignored, tmp_path):
    spec = f"{spec_of('c')}extra_user_data:\n  apt_proxy: http://a.test\n{more}"
    (tmp_path / "c.yaml").write_text(spec)
    assert ("ignores this key" in Run("check", "c.yaml", cwd=tmp_path).err) is is_ignored


@pytest.mark.programs
@pytest.mark.parametrize("program", ["terraform", "tofu"])
def test_the_manual_renders_a_template_beside_a_module_that_is_not_built(program, read, tmp_path):
    _, *lines = list_shell_lines(read_section("sites", "Templates"))
    environment = install_program(program, tmp_path / "bin") | {"TMPDIR": str(tmp_path)}
    shutil.copy(EXAMPLES / "terraform/main.tf", tmp_path)
    # The second template fails, which must not replace the result of the first.
    for variable, status in (("hostname", 0), ("missing", 1)):
        (tmp_path / "base.tftpl").write_text(f"runcmd:\n- echo ${{{variable}}}\n")
        command = ("sh", "-c", "\n".join(lines))
        assert subprocess.call(command, cwd=tmp_path, env=environment) == status
        assert read("base.yaml") == {"runcmd": ["echo ${imagegen.name}"]}
