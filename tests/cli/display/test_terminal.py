"""What a terminal shows: wrapped and coloured messages, and progress. Pipes get plain text."""

import fcntl
import os
import pty
import re
import struct
import subprocess
import sys
import termios
from contextlib import suppress
from pathlib import Path

import pytest

from imagegen.cli.display.terminal import colour_text, wrap_text
from tests.helpers.command import Run, spec_of

IMAGEGEN = ("-m", "imagegen")
STYLE = re.compile(r"\x1b\[[\d;]*m")


def show(*arguments: str, cwd: Path, columns: int = 80, **env: str) -> str:
    """Run Python on a terminal of this width, and return what it writes there."""
    leader, follower = pty.openpty()
    fcntl.ioctl(follower, termios.TIOCSWINSZ, struct.pack("4H", 24, columns, 0, 0))
    ignored = ("NO_COLOR", "COLUMNS", "LINES")
    inherited = {name: value for name, value in os.environ.items() if name not in ignored}
    output = b""
    with subprocess.Popen(
        [sys.executable, *arguments], cwd=cwd, env=inherited | {"TERM": "xterm"} | env,
        stdin=subprocess.DEVNULL, stdout=follower, stderr=follower,
    ):  # fmt: skip
        os.close(follower)
        with suppress(OSError):  # Linux reports the end of the output as an error
            while chunk := os.read(leader, 65536):
                output += chunk
    os.close(leader)
    return output.decode().replace("\r\n", "\n")


@pytest.mark.slow
@pytest.mark.parametrize("columns", [50, 80])
def test_messages_fit_the_terminal_and_keep_their_words(columns, tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    command = ("check", "c.yaml", "--verbose")
    piped = Run(*command, cwd=tmp_path)
    shown = STYLE.sub("", show(*IMAGEGEN, *command, cwd=tmp_path, columns=columns))
    assert max(map(len, piped.err.splitlines())) > columns
    assert shown.split() == (piped.err + piped.out).split()
    too_wide = [line.strip() for line in shown.splitlines() if len(line) > columns]
    assert all(line.startswith(("`", "imagegen ")) or " " not in line for line in too_wide)


@pytest.mark.parametrize(
    ("before", "command", "after"),
    [
        ("rebuild it:", "imagegen build 'my, own. c.yaml' --force", " (there is no record)"),
        ("first save, then run", "imagegen member replace SPEC c-1 --id 5", ". Then wait for it"),
        ("on the member, use", "`journalctl --unit=etcd --since today`", " to see the reason"),
        ("the program is missing:", "apt install qemu-system-x86 qemu-utils", ""),
        ("derive it:", "ssh-keygen -y -f ./id_rsa > ./id_rsa.pub", "; then try again"),
        ("the member's file", "'/home/me/my keys/a-very-long-name.pem'", " isn't readable"),
        ("it is", "out/a-cluster/members/a-cluster-1/seed.iso", " on this machine"),
    ],
)
def test_commands_and_paths_stay_on_one_line(before, command, after):
    text = f"hint: {before} {command}{after}"
    for width in range(10, len(text)):
        wrapped = wrap_text(text, width)
        assert command in wrapped
        assert "\n" in wrapped
        assert wrapped.split() == text.split()


def test_prose_about_imagegen_is_wrapped():
    wrapped = wrap_text("error: imagegen cannot reach any of the members at their ports", 30)
    assert max(map(len, wrapped.splitlines())) <= 30


def test_a_step_is_wrapped_as_a_whole_and_its_code_is_not():
    text = (
        "  1. Copy each of the directories\n     to its member:\n       hcloud server create -n a"
    )
    assert wrap_text(text, 28).splitlines() == [
        "  1. Copy each of the",
        "     directories to its",
        "     member:",
        "       hcloud server create -n a",
    ]


def test_wide_characters_count_twice():
    assert wrap_text("日本語 日本語", 10) == "日本語\n  日本語"


def test_the_caret_stays_below_the_mistake(tmp_path):
    line = "cluster: c  # " + "a long comment " * 3
    (tmp_path / "c.yaml").write_text(spec_of("c").replace("cluster: c", line.replace(": c", ": C")))
    excerpt = Run("check", "c.yaml", cwd=tmp_path).err.splitlines()[1:3]
    assert excerpt[1].endswith("^")
    assert "\n".join(excerpt) in show(*IMAGEGEN, "check", "c.yaml", cwd=tmp_path, columns=40)


@pytest.mark.slow
def test_colours_unless_no_color_is_set(tmp_path):
    (tmp_path / "even.yaml").write_text(spec_of("c") + "  - {name: c-4, address: 10.0.0.4}\n")
    command = (*IMAGEGEN, "check", "missing.yaml", "even.yaml")
    coloured = show(*command, cwd=tmp_path)
    assert "\x1b[31merror\x1b[0m: missing.yaml" in coloured
    assert "\x1b[33mwarning\x1b[0m: even.yaml" in coloured
    assert show(*command, cwd=tmp_path, NO_COLOR="1") == STYLE.sub("", coloured)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("demo    healthy   yes", [("healthy", "green")]),
        ("demo: healthy; cluster ID 1", [("healthy", "green")]),
        ("demo  not healthy  yes  NO  ?", [("not healthy", "red"), ("NO", "red")]),
        ("wait until it is\n  healthy again", []),
        ("error[quorum]: demo-1: unhealthy", [("error", "red")]),
    ],
)
def test_only_a_healthy_state_is_green(text, expected):
    assert [(text[start:end], style) for start, end, style in colour_text(text).spans] == expected


def test_names_are_not_markup_or_escape_sequences(tmp_path):
    name = "[bold]:smile:\x1b[2J\r\u202e.yaml"
    shown = show(*IMAGEGEN, "check", name, cwd=tmp_path, NO_COLOR="1")
    assert shown.count(r"[bold]:smile:\x1b[2J\r\u202e.yaml") == 2
    assert "\x1b" not in shown


@pytest.mark.slow
def test_data_is_not_wrapped(tmp_path):
    for command in (("init", "-o", "-"), ("targets", "--json")):
        shown = show(*IMAGEGEN, *command, cwd=tmp_path, columns=30)
        assert shown == Run(*command, cwd=tmp_path).out


@pytest.mark.slow
def test_a_build_for_a_pipe_has_no_colours(tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    command = (sys.executable, *IMAGEGEN, "build", "c.yaml")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert "\x1b" not in done.stdout + done.stderr


@pytest.mark.slow
def test_progress_bar_is_only_on_terminals(tmp_path):
    """Check that it appears after a second, and that it is erased before the caller prints."""
    program = (
        "import time; from imagegen.cli.display.progress import show_progress\n"
        "for n in show_progress(range(2), 2, 'clusters'): print('built', n); time.sleep(1.1 - n)"
    )
    shown = show("-c", program, cwd=tmp_path)
    assert "0 of 2" not in shown
    assert "1 of 2 clusters" in shown
    assert shown.endswith("\x1b[2Kbuilt 1\n")
    piped = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert (piped.stdout, piped.stderr) == (b"built 0\nbuilt 1\n", b"")


def test_steps_of_long_work_are_shown(tmp_path):
    program = (
        "import sys; from imagegen.cli.display.progress import show_steps\n"
        "with show_steps(sys.stdout) as show: show('extracting [red]archives')"
    )
    shown = STYLE.sub("", show("-c", program, cwd=tmp_path))
    assert re.search(r"\d:\d\d:\d\d extracting \[red\]archives", shown)
    piped = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert piped.stdout.endswith(b"Z extracting [red]archives\n")
