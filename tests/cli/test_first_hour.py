"""The messages that a new user meets first are short, and name the likely step."""

from pathlib import Path

import pytest

from tests.helpers.command import Run, edit, run_on_terminal, spec_of


@pytest.fixture
def spec(tmp_path: Path) -> Path:
    """Return a spec that was built."""
    (path := tmp_path / "cluster.yaml").write_text(spec_of("demo"))
    run = Run("build", path.name, cwd=tmp_path)
    assert "1. Back up pki/demo" in run.out
    assert "can bootstrap a new cluster until" in run.out
    return path


def test_changed_files_are_one_error(spec):
    spec.write_text(f"{spec.read_text()}etcd: {{quota: 4GiB}}\n")
    _, error, _, hint = Run("build", spec.name, cwd=spec.parent).err.splitlines()
    assert ("7 files" in error, "--force" in hint) == (True, True)


def test_new_addresses_before_the_first_boot_get_one_command(spec):
    edit(spec, "10.0.0.", "10.1.0.")
    _, _, _, command, _ = Run("build", spec.name, cwd=spec.parent).err.splitlines()
    assert Run(*command.split()[1:], cwd=spec.parent).status == 0


def test_apply_warns_of_a_new_client_port(spec):
    assert "client URL" not in Run("apply", spec.name, cwd=spec.parent).err
    spec.write_text(f"{spec.read_text()}etcd: {{client_port: 12379}}\n")
    assert "the client URL will change" in Run("apply", spec.name, cwd=spec.parent).err


@pytest.mark.slow
def test_a_terminal_does_not_get_the_encoded_program(spec):
    arguments = ("render", spec.name, "--member", "demo-1")
    assert "shortened" not in Run(*arguments, cwd=spec.parent).out
    _, output = run_on_terminal(*arguments, cwd=spec.parent)
    assert max(map(len, output.splitlines())) < 1000


def test_a_long_text_that_aliases_repeat_is_an_error(tmp_path):
    files = [f"{{path: /opt/f, content: &a {'x' * 1_000_000}}}"]
    files += [f"{{path: /opt/f{number}, content: *a}}" for number in range(20)]
    extra = f"extra_user_data: {{write_files: [{', '.join(files)}]}}"
    (tmp_path / "cluster.yaml").write_text(spec_of("demo") + extra)
    run = Run("check", "cluster.yaml", cwd=tmp_path)
    assert (run.status, "more than 16 MiB of text" in run.err + run.out) == (1, True)
