"""The shell scripts that read etcd's log use sudo only if the user cannot read it otherwise."""

import subprocess

import pytest

from imagegen.documents.shell_scripts import read_shell_script

#: journalctl succeeds without any lines for a user who may not read the journal.
PROGRAMS = """
    timeout() { shift; "$@"; }
    systemctl() { return 3; }
    journalctl() { [ -z "$MAY_READ" ] || echo "1.0 rejected connection, bad certificate"; }
    sudo() { echo "$1 $2" >>sudo.log; shift; [ -n "$MAY_SUDO" ] && MAY_READ=yes "$@"; }
"""


@pytest.mark.parametrize("script", ["read-rejections", "diagnose"])
@pytest.mark.parametrize(("may_read", "may_sudo"), [("yes", "yes"), ("", "yes"), ("", "")])
def test_sudo_is_the_second_choice_and_never_asks(tmp_path, script, may_read, may_sudo):
    (log := tmp_path / "sudo.log").touch()
    text = f"MAY_READ={may_read} MAY_SUDO={may_sudo}\n{PROGRAMS}{read_shell_script(script)}"
    command = ("sh", "-c", text, "sh", *["missing"] * 6)
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert ("rejected connection" in done.stdout) == bool(may_read or may_sudo)
    uses = {line for line in log.read_text().splitlines() if "journalctl" in line}
    assert uses == (set() if may_read else {"-n journalctl"})
