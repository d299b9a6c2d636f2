"""Keep the result of `make test` independent of this machine's programs."""

import re
import shlex
import sys

import pytest

#: This Python as one word for a shell. Its path may have a blank, which a shebang cannot.
PYTHON = shlex.quote(sys.executable)
#: The first lines of a Python program. To Python, the second one is only a string.
PYTHON_SHEBANG = f'#!/bin/sh\n"exec" "{sys.executable}" "$0" "$@"'
#: The markers of the suites other than `make test` and the suite `programs`.
OWN_SUITES = ("applications", "clients", "crashes", "etcd", "kubernetes", "machines")

#: Programs whose versions do not differ in what the tests use. conftest.py skips the
#: exceptions, bash 3 and LibreSSL.
_STABLE = {
    *("awk", "base64", "bash", "cat", "chmod", "cp", "dash", "grep", "gzip", "ln", "mkdir", "mv"),
    *("find", "printf", "readlink", "rm", "rmdir", "sed", "sh", "sha256sum", "sort"),
    *("tar", "true", "uname", "unshare"),
    *(
        "git",
        "id",
        "ip",
        "jq",
        "mkfs.ext4",
        "mkswap",
        "wipefs",
        "openssl",
        "ssh-keygen",
        sys.executable,
    ),
    *(
        "blkid",
        "bsdtar",
        "genisoimage",
        "isoinfo",
        "mcopy",
        "mkfs.vfat",
        "mmd",
        "sfdisk",
        "xorriso",
    ),
}
#: Only .ci/tools provides programs with these names, so their versions are known.
_PINNED = re.compile(r".*-\d[\d.]*|netplan-generate")
_is_quick_test = False


def begin_test(item: pytest.Item) -> None:
    """Note whether the next test belongs to `make test`, before its fixtures run."""
    global _is_quick_test
    _is_quick_test = not any(map(item.get_closest_marker, ("programs", *OWN_SUITES)))


def check_program_is_allowed(name: str) -> None:
    """Fail a test of `make test` that would run whichever version of a program is installed."""
    if _is_quick_test and name not in _STABLE and not _PINNED.fullmatch(name):
        pytest.fail(f"the result depends on the installed {name}: mark the test `programs`")
