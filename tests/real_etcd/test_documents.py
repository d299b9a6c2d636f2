"""Run the commands of docs/kubernetes.md with a real cluster. test_recovery.py plays its page."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from imagegen.specification.starter import build_starter_spec
from tests.conftest import ROOT
from tests.docs.pages import list_shell_lines

from .lab import Lab, formed

pytestmark = pytest.mark.etcd
SPEC = build_starter_spec(cluster="demo", members=3, first_address="192.0.2.11")


def list_commands(page: str) -> list[str]:
    """Return the arguments of each imagegen command in the code blocks of a page."""
    lines = list_shell_lines((ROOT / "docs" / page).read_text(encoding="utf-8"))
    return [line.removeprefix("imagegen ") for line in lines if line.startswith("imagegen ")]


def run(lab: Lab, command: str) -> None:
    done = lab.imagegen(*shlex.split(command))
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"


def test_kubernetes(etcd: str, tmp_path: Path) -> None:
    """tests/real_etcd/test_callers.py runs kubeadm with these files."""
    with formed(SPEC, etcd, tmp_path) as lab:
        for command in list_commands("kubernetes.md"):
            run(lab, command)
    assert (tmp_path / "out/demo/client/kubeadm/kubeadm.yaml").exists()
