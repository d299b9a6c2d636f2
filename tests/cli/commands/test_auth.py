"""imagegen auth: what is asked before authentication is enabled, and what names the command."""

import sys
from pathlib import Path
from typing import Any

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.cli.commands import auth
from imagegen.operations import authentication
from tests.conftest import EXAMPLES
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import APPLY, DIFF, SSH
from tests.health.builders import SPEC
from tests.helpers.command import append, edit
from tests.helpers.releases import install_section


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


def test_only_a_grant_that_etcd_lacks_leads_to_its_command(authenticated):
    for command in (("diff", "cluster.yaml"), REFRESH, APPLY, (*APPLY, *SSH), DIFF):
        assert "imagegen auth" not in authenticated.imagegen(*command)
    edit(authenticated.path, "password: true", f"password: true, {GRANT}")
    assert "imagegen auth apply cluster.yaml" in authenticated.imagegen(*APPLY, *SSH)
    assert authenticated.imagegen(*DIFF, status=2).count("imagegen auth apply cluster.yaml") == 1
    authenticated.imagegen("auth", "apply", "cluster.yaml", "--ssh")
    authenticated.imagegen(*DIFF)


def test_adding_the_setting_names_the_command_that_enables_authentication(simulated):
    append(simulated.path, "authentication: true\n" + install_section("3.7.4"))
    assert "imagegen auth apply cluster.yaml" in simulated.imagegen(*REFRESH)


def test_users_that_cannot_be_read_fail_only_the_check(authenticated):
    for name in "bc":
        authenticated.stop(name)
    assert "warning[users-not-compared]" in authenticated.imagegen(*DIFF[:-1])
    assert "error[users-not-compared]" in authenticated.imagegen(*DIFF, status=1)
    authenticated.imagegen(*APPLY, *SSH, "--dry-run")


def test_apply_says_why_it_has_not_compared_the_users(authenticated):
    edit(authenticated.path, "{name: web,", "{name: new, password: true}, {name: web,")
    output = authenticated.imagegen(*APPLY, *SSH, "--dry-run")
    assert "warning[users-not-compared]" in output


@pytest.mark.sampled(1)
@pytest.mark.parametrize("way_out", ["put back", "revoke"])
def test_a_client_that_has_left_the_spec_is_a_difference(simulated, way_out):
    spec = simulated.path.read_text()
    edit(simulated.path, "{name: app}", "")
    simulated.imagegen(*REFRESH)
    output = simulated.imagegen(*DIFF, status=2)
    assert "client app has left the spec" in output
    if way_out == "revoke":
        simulated.imagegen(
            *output.partition("revoke it: imagegen")[2].split("\n")[0].split(), "--yes"
        )
    else:
        simulated.write_spec(spec)
    simulated.imagegen(*DIFF)


def test_the_client_of_prometheus_leaves_with_the_last_timer(tmp_path):
    cluster = SimulatedCluster(tmp_path, f"{SPEC}renewal: {{}}\n").install_seeds()
    edit(cluster.path, "renewal: {}\n", "")
    cluster.imagegen(*APPLY, *SSH)
    assert "client prometheus is not built without `renewal`" in cluster.imagegen(*DIFF, status=2)
    append(cluster.path, "clients: [{name: prometheus}]")
    cluster.imagegen(*DIFF)


def test_a_former_client_without_a_user_has_no_access(authenticated):
    edit(authenticated.path, ", {name: web, password: true}", "")
    assert "client web has left the spec" in authenticated.imagegen(*DIFF, status=2)
    del authenticated.etcd.users.granted["web"]
    authenticated.imagegen(*DIFF)


def test_removing_the_setting_names_the_command_that_disables_authentication(authenticated):
    edit(authenticated.path, "authentication: true", "")
    edit(authenticated.path, ", {name: web, password: true}", "")
    edit(authenticated.path, ", access: root", "")
    for command in (REFRESH, (*APPLY, *SSH)):
        assert "imagegen auth disable cluster.yaml" in authenticated.imagegen(*command)
