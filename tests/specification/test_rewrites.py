"""Hints for text in another notation. Each test follows the hint, and reads the result."""

import re
from base64 import b64encode
from textwrap import indent

import pytest
import yaml

from imagegen.specification.copied_text import COMMENT_HINT
from tests.specification.specs import PLAIN, find_written, list_problems, parse_clean

BODY = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0"
PEM = f"-----BEGIN PRIVATE KEY-----\n{BODY}\n-----END PRIVATE KEY-----\n"


@pytest.mark.parametrize(
    "text", [PEM, PEM.replace("\n", " "), b64encode(PEM.encode()).decode()], ids=range(3)
)
@pytest.mark.parametrize(
    "template",
    [
        "pki: {layout: lab, imports: {ca: {certificate: ca.pem, key: X}}}",
        "pki: {layout: lab, imports: {ca: X}}",
        "backup: {repository: /b, password_file: X}",
        "backup: {repository: /b, password_file: p, ca_file: X}",
    ],
)
def test_pem_text_belongs_in_a_file(template: str, text: str) -> None:
    [problem] = list_problems(
        PLAIN + template.replace("X", yaml.dump(text, default_style='"', width=999))
    )
    assert "as a file" in problem.hint or "as files" in problem.hint
    assert BODY[:12] not in str(problem)
    [written] = find_written(problem)
    spec = PLAIN + re.sub(r"\w+: X", written, template)
    assert not any("file name" in problem.what for problem in list_problems(spec))
    assert written.partition(": ")[2] in spec


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("  - name: a\n    address: 10.0.0.1\n", "    name: b\n    address: 10.0.0.2\n"),
        ("  - name: a\n    address: 10.0.0.1\n", "  name: b\n  address: 10.0.0.2\n"),
        ("  - name: a\n    address: 10.0.0.1\n", "  -name: b\n    address: 10.0.0.2\n"),
        ("- name: a\n  address: 10.0.0.1\n", "name: b\naddress: 10.0.0.2\n"),
        ("  - {name: a, address: 10.0.0.1}\n", "    {name: b, address: 10.0.0.2}\n"),
        ("  - {name: a, address: 10.0.0.1}\n", "  {name: b, address: 10.0.0.2}\n"),
    ],
)
def test_an_item_without_its_dash_gets_one(first: str, second: str) -> None:
    margin = first.partition("-")[0]
    start, end = f"cluster: c\nmembers:\n{first}", f"{margin}- {{name: d, address: 10.0.0.3}}\n"
    problems = list_problems(start + second + (end if margin else ""))
    errors = [problem for problem in problems if problem.severity == "error"]
    assert f"line {len(start.splitlines()) + 1} " in errors[0].hint
    assert all(find_written(problem) == ["- "] for problem in errors)
    item = f"{margin}- " + f"\n{margin}  ".join(line.lstrip(" -") for line in second.splitlines())
    assert [member.name for member in parse_clean(f"{start}{item}\n{end}").members] == [*"abd"]


def test_a_list_without_any_dash_keeps_all_items() -> None:
    lines = "".join(f"  name: m{n}\n  address: 10.0.0.{n}\n  interface: e{n}\n" for n in (1, 2, 3))
    [problem] = list_problems(f"cluster: c\nmembers:\n{lines}")
    items = problem.hint.partition("\n")[2]
    members = parse_clean(f"cluster: c\nmembers:\n{items}").members
    assert [member.interface for member in members] == ["e1", "e2", "e3"]


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        (
            PLAIN + "members: [{name: e, address: 10.0.0.4}]",
            "merge its entries into the first definition",
        ),
        (PLAIN.replace("10.0.0.1", "10.0.0.1, address: 10.0.0.9"), "remove one of them"),
    ],
)
def test_other_duplicate_keys_do_not_get_a_dash(text: str, hint: str) -> None:
    assert [problem.hint for problem in list_problems(text)] == [hint]


@pytest.mark.parametrize(
    "comment",
    ["// shop", "; shop", "/* shop */", "/*\n * shop\n */", "-- shop", "<!-- shop -->", "// a: b"],
)
@pytest.mark.parametrize("before", ["cluster", "members"])
def test_comments_of_other_languages(comment: str, before: str) -> None:
    [problem] = list_problems(PLAIN.replace(before, f"{comment}\n{before}"))
    assert problem.hint == COMMENT_HINT
    parse_clean(PLAIN.replace(before, f"{indent(comment, '# ')}\n{before}"))


@pytest.mark.parametrize(
    "line", ["token: t // x", "format: 1 ; x", "authentication: false /* x */"]
)
def test_comments_at_the_end_of_a_line(line: str) -> None:
    assert [problem.hint for problem in list_problems(PLAIN + line)] == [COMMENT_HINT]


def test_a_comment_in_a_file_is_not_blamed() -> None:
    text = "extra_user_data:\n  write_files:\n    - content: |\n        ; ini\n   path: /a\n"
    assert list_problems(PLAIN + text)[0].hint != COMMENT_HINT


@pytest.mark.parametrize(
    "names",
    [["etcd01.corp.example.org"], ["Etcd01.Corp."], ["etcd.paris.example", "etcd.rome.example"]],
)
def test_a_full_name_becomes_a_dns_name(names: list[str]) -> None:
    text = PLAIN
    for old, name in zip("ab", names, strict=False):
        text = text.replace(f"name: {old}", f"name: {name}")
    for name, problem in zip(names, list_problems(text), strict=True):
        text = text.replace(f"name: {name}", ", ".join(find_written(problem)))
    kept = [name for member in parse_clean(text).members for name in member.dns_names]
    assert kept == [name.lower().rstrip(".") for name in names]


@pytest.mark.parametrize(
    "address", ["10.0.0.1/23", "10.0.0.1/255.255.254.0", "10.0.0.1 255.255.254.0"]
)
def test_a_prefix_length_moves_to_network(address: str) -> None:
    text = PLAIN.replace("10.0.0.1", address) + "install: {mode: preinstalled}\n"
    setting, section = find_written(list_problems(text)[0])
    network = parse_clean(text.replace(f"address: {address}", setting) + section).network
    assert network
    assert network.prefix == 23
    assert find_written(list_problems(text + section)[0]) == [setting]


def test_a_port_moves_to_etcd() -> None:
    text = PLAIN.replace("10.0.0.1", "'10.0.0.1:4001'")
    _, port = find_written(list_problems(text)[0])
    assert parse_clean(f"{PLAIN}etcd: {{{port}}}").etcd.client_port == 4001


MEANT = {
    "ETCD_SNAPSHOT_COUNT": "5000",
    "ETCD_LOG_LEVEL": "warn",
    "ETCD_ENABLE_GRPC_GATEWAY": "true",
}
OPTIONS = {
    "environment": """\
# etcd
ETCD_NAME="a"
ETCD_DATA_DIR="/srv/etcd"
ETCD_SNAPSHOT_COUNT="5000"
export ETCD_LOG_LEVEL=warn
ETCD_ENABLE_GRPC_GATEWAY=true
""",
    "configuration": """\
name: a
data-dir: /srv/etcd
wal-dir:
snapshot-count: 5000
log-level: warn
enable-grpc-gateway: true
peer-transport-security:
  cert-file: /a.pem
""",
    "flags": """\
etcd --name a --data-dir=/srv/etcd \\
  --enable-grpc-gateway --snapshot-count 5000 --log-level warn
""",
    "list": [
        "--name=a",
        "--data-dir=/srv/etcd",
        "--snapshot-count=5000",
        "--enable-grpc-gateway",
        {"log-level": "warn"},
    ],
}


@pytest.mark.parametrize("form", OPTIONS)
def test_options_of_etcd_are_converted(form: str) -> None:
    [problem] = list_problems(PLAIN + yaml.dump({"etcd": {"settings": OPTIONS[form]}}))
    assert "imagegen sets ETCD_NAME" in problem.hint
    etcd = parse_clean(f"{PLAIN}etcd: {{{', '.join(find_written(problem))}}}").etcd
    assert (etcd.settings, etcd.data_directory) == (MEANT, "/srv/etcd")


@pytest.mark.parametrize(
    ("setting", "variable", "value"),
    [
        ("snapshot_count: 5000", "ETCD_SNAPSHOT_COUNT", "5000"),
        ("maxRequestBytes: 2000000", "ETCD_MAX_REQUEST_BYTES", "2000000"),
        ("log-outputs: [stderr, stdout]", "ETCD_LOG_OUTPUTS", "stderr,stdout"),
        ("metrics: extensive", "ETCD_METRICS", "extensive"),
        ("heartbeat-interval: 150", "ETCD_HEARTBEAT_INTERVAL", "150"),
    ],
)
def test_an_option_of_etcd_moves_to_settings(setting: str, variable: str, value: str) -> None:
    [problem] = list_problems(f"{PLAIN}etcd: {{{setting}}}")
    [written] = find_written(problem)
    assert parse_clean(f"{PLAIN}etcd: {{{written}}}").etcd.explicit_variables == {variable: value}


def test_a_cloud_config_as_text_is_converted() -> None:
    config = "#cloud-config\nhostname: x\npackages: [htop]\nruncmd:\n  - 'echo a: b'\n"
    [problem] = list_problems(f"{PLAIN}extra_user_data: |\n{indent(config, '  ')}")
    assert "for hostname, remove it" in problem.hint
    extra = parse_clean(PLAIN + problem.hint.partition("\n")[2]).extra_user_data
    assert extra == {"packages": ["htop"], "runcmd": ["echo a: b"]}


def test_a_cloud_config_with_a_password_is_not_repeated() -> None:
    text = f"{PLAIN}extra_user_data: |\n  #cloud-config\n  password: hunter2\n"
    [problem] = list_problems(text)
    assert "hunter2" not in str(problem)
    assert problem.hint.startswith("remove the |")
    assert parse_clean(text.replace("|", "")).extra_user_data == {"password": "hunter2"}


@pytest.mark.parametrize(
    ("mode", "meant"), [(755, "0755"), (440, "0440"), (1777, "1777"), (420, "0644"), (493, "0755")]
)
def test_a_file_mode_is_quoted(mode: int, meant: str) -> None:
    text = f"{PLAIN}extra_user_data: {{write_files: [{{path: /a, permissions: {mode}}}]}}"
    written = list_problems(text)[0].hint.rpartition(" ")[2]
    [file] = parse_clean(text.replace(str(mode), written)).extra_user_data["write_files"]
    assert file["permissions"] == meant


def test_options_that_the_members_would_reject_are_named_and_left_out() -> None:
    flags = "--max-wals=3 --enable-pprof --self-signed-cert-validity=1 --magic=1"
    [problem] = list_problems(f"{PLAIN}etcd: {{settings: {flags}}}")
    assert problem.hint.count("is left out") == 3
    [written] = find_written(problem)
    assert parse_clean(f"{PLAIN}etcd: {{{written}}}").etcd.settings == {"ETCD_MAX_WALS": "3"}


def test_a_list_of_machines_keeps_their_full_names() -> None:
    lines = "".join(f"  10.0.0.{n} m{n}.example.org\n" for n in (1, 2, 3))
    [problem] = list_problems(f"cluster: c\nmembers: |\n{lines}")
    members = parse_clean("cluster: c\nmembers:\n" + problem.hint.partition("\n")[2]).members
    assert members[2].dns_names == ("m3.example.org",)
