"""imagegen auth: what is asked before authentication is enabled, and what names the command."""

import sys
from pathlib import Path
from typing import Any

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.cli.commands import auth
from imagegen.day2 import authentication
from tests.conftest import EXAMPLES
from tests.harness.simulation.operator import APPLY, DIFF, SSH
from tests.helpers.command import edit


@pytest.mark.parametrize(
    ("without_access", "is_enabled", "yes", "asks"),
    [
        (("reader",), False, False, True),
        (("reader",), False, True, False),
        (("reader",), True, False, False),
        ((), False, False, False),
    ],
)
def test_users_that_lose_access_are_named_first(
    monkeypatch: pytest.MonkeyPatch,
    without_access: tuple[str, ...],
    is_enabled: bool,
    yes: bool,
    asks: bool,
) -> None:
    """Without a terminal, the command refuses instead."""
    plan = authentication.AccessPlan(
        url="",
        is_enabled=is_enabled,
        changes=(),
        without_access=without_access,
        unknown_users=(),
        problems=(),
    )
    applied = []

    def apply(*_: object, announce: Any, **__: object) -> None:
        announce(plan)
        applied.append(True)

    monkeypatch.setattr(auth, "apply_authentication", apply)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: False)
    if asks:
        with pytest.raises(ImagegenError, match="lose all access to etcd's data: reader"):
            auth.apply(EXAMPLES / "icc-etcd.yaml", Path("pki"), yes=yes)
    else:
        auth.apply(EXAMPLES / "icc-etcd.yaml", Path("pki"), yes=yes)
    assert applied == ([] if asks else [True])


GRANT = "grants: [{prefix: /web/, access: read}]"
PLAN = ("auth", "plan", "cluster.yaml")
REFRESH = ("build", "cluster.yaml", "--refresh")


def test_the_exit_code_counts_what_apply_would_change(authenticated):
    authenticated.etcd.users.granted["stranger"] = set()
    authenticated.imagegen(*PLAN, "--exit-code")
    edit(authenticated.path, "password: true", "password: true, access: root")
    authenticated.imagegen(*PLAN)
    authenticated.imagegen(*PLAN, "--exit-code", status=2)
    authenticated.imagegen("auth", "apply", "cluster.yaml")
    authenticated.imagegen(*PLAN, "--exit-code")
    authenticated.imagegen("auth", "disable", "cluster.yaml")
    authenticated.imagegen(*PLAN, "--exit-code", status=2)


def test_a_spec_without_authentication_passes_only_with_the_exit_code(simulated):
    simulated.imagegen(*PLAN, status=1)
    simulated.imagegen(*PLAN, "--exit-code")
    assert "imagegen auth" not in simulated.imagegen(*REFRESH) + simulated.imagegen(*DIFF)


def test_commands_that_leave_out_a_grant_name_the_one_that_applies_it(authenticated):
    edit(authenticated.path, "password: true", f"password: true, {GRANT}")
    for command in (("diff", "cluster.yaml"), REFRESH, APPLY, (*APPLY, *SSH)):
        assert "imagegen auth apply cluster.yaml" in authenticated.imagegen(*command)
    output = authenticated.imagegen(*DIFF)
    assert "etcd's users and permissions were not compared" in output
    assert "imagegen auth plan cluster.yaml --ssh" in output


def test_removing_the_setting_names_the_command_that_disables_authentication(authenticated):
    edit(authenticated.path, "authentication: true", "")
    edit(authenticated.path, ", {name: web, password: true}", "")
    edit(authenticated.path, ", access: root", "")
    for command in (REFRESH, (*APPLY, *SSH)):
        assert "imagegen auth disable cluster.yaml" in authenticated.imagegen(*command)
