"""Commands that sh cannot parse, compared with what happens when cloud-init's script runs."""

import json
import subprocess
from pathlib import Path

import pytest

from imagegen.specification.cloud_config.commands import find_command_fault
from tests.conftest import require_program
from tests.helpers.cloud_init import run_in
from tests.specification.specs import PLAIN, list_problems

#: Commands, and the index of the faulty one. A later command follows each list.
CASES: list[tuple[list[object], int | None]] = [
    (["echo it's ready"], 0),
    (["true", 'echo "open', "echo 'a'"], 1),
    (["echo it's ready", "echo >/dev/null; echo that's all >&2 '", "echo '"], 0),
    (["if true; then", "echo a (b)", "fi"], 1),
    (["if true; then", "true", "fi", "for a in b; do", "true"], 3),
    (["true", "cat <<< text"], 1),
    (["cat <<A\na\nA", "cat <<B\nb\n  B"], 1),
    (["if true; then", ["echo", "it's"], "fi"], None),
    (["cat <<EOF", "it's text", "EOF"], None),
    (["echo \"it's\" # isn't", "echo it\\'s", "echo $((1 << 2))"], None),
    (["echo 'one", "two'"], None),
]


@pytest.mark.parametrize(("commands", "index"), CASES)
def test_the_first_faulty_entry_is_found(commands: list[object], index: int | None) -> None:
    require_program("dash")
    fault = find_command_fault([*commands, "touch after"])
    assert (fault and fault.entry) == index


@pytest.mark.programs
def test_later_commands_run_only_without_a_fault(tmp_path: Path) -> None:
    cases = [case for case in CASES if "that's" not in str(case)]
    code = "result = [util.shellify([*case, 'touch after']) for case in json.load(sys.stdin)]"
    scripts = run_in("25.1", code, json.dumps([commands for commands, _ in cases]).encode())
    for script, (_, index) in zip(scripts, cases, strict=True):
        (tmp_path / "after").unlink(missing_ok=True)
        shell = [require_program("dash"), "-c", script]
        subprocess.run(shell, cwd=tmp_path, capture_output=True, check=False)
        assert (tmp_path / "after").exists() == (index is None), script


def test_two_apostrophes_do_not_hide_each_other() -> None:
    fault = find_command_fault(["echo it's ready", "touch /a", "echo that's all"])
    assert fault
    assert fault.entry == 0


def test_nothing_runs(tmp_path: Path) -> None:
    assert not find_command_fault(["set +n", f"echo $(touch {tmp_path}/a) `touch {tmp_path}/b`"])
    assert not any(tmp_path.iterdir())


@pytest.mark.parametrize("key", ["runcmd", "bootcmd"])
@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("echo it's hunter2", "[1]: sh cannot parse this command"),
        ("|\n      true\n      echo hunter2 )\n      true", "line 2 of this command"),
        ('[sh, -c, "echo it\'s hunter2"]', "[1][2]: sh cannot parse"),
    ],
)
def test_the_warning_has_the_line_but_not_the_text(key: str, command: str, words: str) -> None:
    [problem] = list_problems(f"{PLAIN}extra_user_data:\n  {key}:\n    - ls\n    - {command}\n")
    assert problem.severity == "warning"
    assert problem.where.startswith("c.yaml:9:")
    assert words in problem.what
    assert "hunter2" not in str(problem)
