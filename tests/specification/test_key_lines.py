"""A key of the spec logs in, or `check` says why it cannot."""

import base64
import subprocess

import pytest

from imagegen import check_path, load_spec
from imagegen.base.problems import ImagegenError, Severity
from imagegen.specification.key_lines import has_all_limits
from imagegen.specification.read import parse_spec
from imagegen.targets.target import load_target
from tests.conftest import NOW, require_program
from tests.helpers.command import Run, spec_of
from tests.operations.logins.team import ANN


def encode_key(kind, *fields):
    data = b"".join(len(field).to_bytes(4) + field for field in (kind.encode(), *fields))
    return f"{kind} {base64.b64encode(data).decode()}"


def write_spec(line, more=""):
    quoted = line.replace("'", "''")
    return f"{spec_of('c')}ssh_authorized_keys: ['{quoted}']\n{more}"


def list_problems(line, folder, more=""):
    (folder / "c.yaml").write_text(write_spec(line, more))
    problems = check_path(folder / "c.yaml", now=NOW)
    return [problem for problem in problems if "ssh_authorized_keys[0]" in str(problem)]


@pytest.mark.parametrize(
    "options",
    [
        "no-pty ",
        "no-pty\t",
        "Restrict,PTY,no-X11-forwarding,no-touch-required",
        'from="198.51.100.0/24,!198.51.100.7,2001:db8::/32,10.0.*"',
        'command="echo \\"a, b\\" ssh-rsa AAAA"',
        'cert-authority,principals="ann,bob"',
        'expiry-time="20991231",expiry-time="209912312359Z"',
        'permitopen="[::1]:2379",permitopen="localhost:*",permitlisten="8080",tunnel="0"',
        'environment="A=b c"',
    ],
)
def test_options_that_sshd_accepts_pass(options, tmp_path):
    assert list_problems(f"{options} {ANN}", tmp_path) == []


@pytest.mark.parametrize(
    ("line", "word"),
    [
        (f"no-port-forward {ANN}", "to no-port-forwarding"),
        (f'no-pty="yes" {ANN}', "no-pty does not take"),
        (f"from=198.51.100.2 {ANN}", "option from"),
        (f'from="198.51.100.2/24" {ANN}', "option from"),
        (f'from="198.51.100.2, 198.51.100.3" {ANN}', "option from"),
        (f'from="!198.51.100.2" {ANN}', "option from"),
        (f'from="198.51.100.2",from="198.51.100.3" {ANN}', "from is duplicated"),
        (f'expiry-time="2030-12-31" {ANN}', "option expiry-time"),
        (f'permitopen="2379" {ANN}', "option permitopen"),
        (f'permitopen="localhost:70000" {ANN}', "option permitopen"),
        (f'principals="ann" {ANN}', "cert-authority"),
        (f"command {ANN}", "option command"),
        (encode_key("ssh-dss", b"p", b"q", b"g", b"y"), "type ssh-dss"),
        (encode_key("ssh-mldsa44-ed25519", b"key"), "type ssh-mldsa44-ed25519"),
        (encode_key("ssh-rsa", b"\1\0\1", b"\x7f" * 96), "fewer than 1024"),
        (encode_key("ssh-ed25519-cert-v01@openssh.com") + "AAAAAAAAAP8=", "certificate"),
    ],
    ids=lambda value: value[:40],
)
def test_a_line_that_cannot_log_in_stops_only_check_and_new_seeds(line, word, tmp_path):
    [problem] = list_problems(line, tmp_path)
    assert (problem.severity, word in str(problem)) == (Severity.ERROR, True), problem
    _, warnings = parse_spec(write_spec(line), source="c.yaml")
    assert [warning.blocks_seeds for warning in warnings if word in str(warning)] == [True]


@pytest.mark.parametrize("line", [ANN[:50], ANN[:52], ANN.replace("ssh-ed25519", "ssh-rsa")])
def test_a_damaged_key_is_an_error_everywhere(line):
    """Otherwise `apply` would take the key for one that has left the spec."""
    with pytest.raises(ImagegenError, match=r"truncated|does not match"):
        parse_spec(write_spec(line), source="c.yaml")


@pytest.mark.parametrize(
    ("options", "more", "word"),
    [
        ('expiry-time="20200101"', "", "expired on 2020-01-01"),
        ('from="office.example"', "", "UseDNS"),
        ("no-pty", f"extra_user_data: {{ssh_authorized_keys: [{ANN}]}}", "fewer limits"),
    ],
)
def test_other_surprises_are_no_errors(options, more, word, tmp_path):
    (tmp_path / "c.yaml").write_text(write_spec(f"{options} {ANN}", more))
    problems = load_spec(tmp_path / "c.yaml", now=NOW).problems
    [problem] = (problem for problem in problems if "ssh_authorized_keys[0]" in str(problem))
    assert (problem.severity is Severity.ERROR, word in problem.what) == (False, True)


@pytest.mark.programs
@pytest.mark.parametrize("kind", ["ed25519", "ecdsa", "rsa"])
def test_keys_of_ssh_keygen_pass(kind, tmp_path):
    command = (require_program("ssh-keygen"), "-q", "-t", kind, "-N", "", "-f", tmp_path / "key")
    subprocess.run(command, check=True)
    assert list_problems((tmp_path / "key.pub").read_text().strip(), tmp_path) == []


@pytest.mark.parametrize(
    ("options", "wanted", "expected"),
    [
        ("", "no-pty", False),
        ("", "cert-authority", False),
        ("pty", "", True),
        ('No-Pty,from="a"', 'from="a"', True),
        ('from="b"', 'from="a"', False),
        ("restrict,pty", "restrict", False),
        ('permitopen="a:1",permitopen="b:1"', 'permitopen="a:1"', False),
        ('no-pty,permitopen="b:1"', "no-pty", True),
    ],
)
def test_limits_are_compared(options, wanted, expected):
    assert has_all_limits(options, wanted) is expected


@pytest.mark.parametrize("content", ["", "\n# only a comment\n"])
def test_init_refuses_a_file_without_a_key(content, tmp_path):
    (tmp_path / "failed.pub").write_text(content)
    run = Run("init", "--cluster", "demo", "--ssh-key", "failed.pub", cwd=tmp_path)
    assert (run.status, "failed.pub: does not contain an SSH key" in run.err) == (1, True)
    assert not (tmp_path / "cluster.yaml").exists()


@pytest.mark.parametrize("keys", [[f"no-pty {ANN}", ANN.replace("ann@", "other@")], [f"pty {ANN}"]])
def test_azure_gets_only_a_key_without_options(keys):
    spec, _ = parse_spec(f"{spec_of('c')}ssh_authorized_keys: {keys}", source="c.yaml")
    steps = load_target("azure").get_instructions(spec)
    assert "--generate-ssh-keys" not in steps
    assert (ANN.split()[1] in steps, "SSH_KEY" in steps) == (len(keys) == 2, len(keys) == 1)
