"""imagegen.cli.hints: commands in messages have the real spec and directories."""

from __future__ import annotations

import re
from pathlib import Path
from unittest import mock

import pytest

from imagegen.base.problems import Problem
from imagegen.cli.display.output import print_problems
from imagegen.cli.groups import running_parameters
from imagegen.cli.hints import complete_commands
from tests.helpers.command import Run, spec_of

PLACES = {"spec": Path("my c.yaml"), "pki": Path("keys"), "output": Path("built")}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            "imagegen build SPEC --force",
            "imagegen build 'my c.yaml' --force --pki keys --output built",
        ),
        ("`imagegen reclaim SPEC`.", "`imagegen reclaim 'my c.yaml' --pki keys`."),
        ("imagegen check SPEC --verbose", "imagegen check 'my c.yaml' --verbose"),
        ("imagegen store use N SPEC", "imagegen store use N 'my c.yaml' --pki keys"),
        ("imagegen snapshot save SPEC FILE", "imagegen snapshot save 'my c.yaml' --pki keys FILE"),
        ("the SPEC of imagegen", "the SPEC of imagegen"),
    ],
)
def test_a_command_gets_only_the_options_that_it_has(text, expected):
    with mock.patch.dict(running_parameters, PLACES, clear=True):
        assert complete_commands(text) == expected


def test_each_of_several_specs_gets_its_own_hints(tmp_path):
    for name in "ab":
        (tmp_path / f"{name}.yaml").write_text(spec_of(name))
    errors = Run("certs", "list", "a.yaml", "b.yaml", "--pki", "keys", cwd=tmp_path).err
    assert re.findall(r"`imagegen build (\S+) --pki keys`", errors) == ["a.yaml", "b.yaml"]


@pytest.mark.parametrize("uses_ssh", [False, True])
def test_with_ssh_an_etcdctl_command_names_the_port_that_it_needs(uses_ssh, capsys):
    hint = "Run `etcdctl alarm disarm '--endpoints=https://[2001:db8::1]:4001' --cacert=ca.pem`"
    with mock.patch.dict(running_parameters, {"through_ssh": uses_ssh}, clear=True):
        print_problems([Problem(where="a", what="has an alarm", hint=hint)])
    assert ("port 4001" in capsys.readouterr().err) is uses_ssh
