"""Read lines of authorized_keys as sshd does."""

import subprocess

import pytest

from imagegen.documents.ssh_keys import DEFAULT_USER, list_config_keys, parse_keys
from tests.conftest import require_program
from tests.operations.logins.team import ANN, BOB, ME


@pytest.mark.parametrize(
    "options", ["", "restrict", f'command="echo \\"{BOB}\\"",no-pty', 'from="a, b"']
)
def test_options_may_contain_anything_in_quotes(options):
    [key] = parse_keys([f"  {options}\t{ANN} and {BOB}\r"])
    assert (key.options, key.data) == (options, ANN.split()[1])
    assert key.comment == f"ann@desk and {BOB}"


@pytest.mark.parametrize("line", ["", f"# {ANN}", f" #{ANN}", "ssh-rsa AAAAB", f'from=" {ANN}'])
def test_other_lines_have_no_key(line):
    assert parse_keys([line]) == []


def test_a_comment_cannot_control_the_terminal():
    assert parse_keys([f"{ANN}\x1b[2J\udcfc"])[0].describe().endswith("(ann@desk[2J)")


@pytest.mark.programs
def test_the_fingerprint_is_that_of_ssh_keygen():
    command = (require_program("ssh-keygen"), "-lf", "-")
    printed = subprocess.run(command, input=ANN, capture_output=True, text=True, check=True).stdout
    assert parse_keys([ANN])[0].fingerprint == printed.split()[1]


def test_each_form_of_a_cloud_config_is_read():
    users = ["default", {"name": "a", "ssh-authorized-keys": ANN}, {"name": "b"}]
    config = {
        "ssh_authorized_keys": [ME],
        "users": users,
        "user": {"ssh_authorized_keys": {1: BOB}},
    }
    lines = {name: [key.line for key in keys] for name, keys in list_config_keys(config).items()}
    assert lines == {DEFAULT_USER: [ME, BOB], "a": [ANN], "b": []}
