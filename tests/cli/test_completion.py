"""Completion of names in imagegen.cli.parameters, called as bash calls it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import EXAMPLES, ROOT

SPEC = "examples/icc-etcd.yaml"


def complete(words: str, cwd: Path = ROOT) -> set[str]:
    """Return the completions that bash would offer for the last word."""
    program = "import sys; sys.argv = ['imagegen']; from imagegen.cli.entry import main; main()"
    count = str(len(words.split(" ")) - 1)
    environment = {"_IMAGEGEN_COMPLETE": "complete_bash", "COMP_WORDS": words, "COMP_CWORD": count}
    done = subprocess.run(
        [sys.executable, "-c", program],
        env=os.environ | environment, cwd=cwd,
        capture_output=True, text=True, check=False, timeout=60,
    )  # fmt: skip
    assert not done.stderr
    return set(done.stdout.split())


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("imagegen bu", {"build"}),
        ("imagegen lab d", {"down", "drill"}),
        (f"imagegen build {SPEC} --target ec", {"ec2"}),
        (f"imagegen build {SPEC} --member icc-etcd-", {"icc-etcd-1", "icc-etcd-5"}),
        (f"imagegen render {SPEC} --member icc", {"icc-etcd-1", "icc-etcd-5"}),
        (f"imagegen certs revoke {SPEC} --member icc", {"icc-etcd-1", "icc-etcd-5"}),
        (f"imagegen member replace {SPEC} icc", {"icc-etcd-1", "icc-etcd-5"}),
        ("imagegen certs revoke examples/hardened.yaml --client ", {"kube-apiserver"}),
    ],
)
def test_names_are_completed(words, expected):
    names = complete(words)
    assert expected <= names
    assert all(name.startswith(words.split(" ")[-1]) for name in names)


@pytest.mark.slow
def test_invalid_spec_completes_nothing(tmp_path):
    (tmp_path / "bad.yaml").write_text("members: [\n")
    assert not complete("imagegen build bad.yaml --member ", tmp_path)
    assert not complete("imagegen build none.yaml --member ", tmp_path)
    assert (EXAMPLES / "icc-etcd.yaml").exists()
