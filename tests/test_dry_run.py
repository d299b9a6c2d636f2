"""With ``Options(dry_run=True)``, no public function changes the store, the output or etcd."""

import inspect
from dataclasses import replace
from datetime import UTC, datetime

import pytest

import imagegen
from tests.conftest import EXAMPLES, NOW
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import edit, tree

NEW_MEMBER = "members:\n  - {name: d, address: 192.0.2.14}\n"
REVOCATION = imagegen.RevocationRequest(clients=("app",))
#: The further arguments of each function.
ARGUMENTS = {
    "build_seeds": (),
    **dict.fromkeys(("build_cluster", "build_fleet", "prepare", "compare", "apply_settings"), ()),
    **dict.fromkeys(("renew", "plan_renewal"), (imagegen.RenewalRequest(new_keys=True),)),
    **dict.fromkeys(("revoke", "plan_revocation"), (REVOCATION,)),
    **dict.fromkeys(("rotate_ca", "plan_rotation"), ("peer-ca",)),
    **dict.fromkeys(("upgrade", "plan_upgrade"), ()),
    **dict.fromkeys(("add_member", "plan_addition"), ("d",)),
    **dict.fromkeys(
        ("replace_member", "plan_replacement", "remove_member", "plan_removal"), ("c",)
    ),
}


def list_functions_with_options() -> list[str]:
    public = {name: getattr(imagegen, name) for name in imagegen.__all__}
    return [
        name
        for name, function in public.items()
        if inspect.isfunction(function)
        and {imagegen.Options, imagegen.Options | None}
        & {*inspect.get_annotations(function).values()}
    ]


def call(cluster: SimulatedCluster, name: str, *, dry_run: bool) -> None:
    function, loaded = getattr(imagegen, name), cluster.loaded
    options = replace(cluster.options, now=datetime.now(UTC), dry_run=dry_run, force=True)
    who = {"who": cluster.who} if "who" in inspect.signature(function).parameters else {}
    if name == "build_fleet":
        list(function([loaded], options))
    elif name == "build_seeds":
        function(cluster.path, options)
    else:
        function(loaded, options, *ARGUMENTS[name], **who)


def describe(cluster: SimulatedCluster) -> object:
    return tree(cluster.pki), tree(cluster.output), cluster.etcd.state.members


@pytest.mark.sampled(2)
@pytest.mark.parametrize("name", list_functions_with_options())
def test_a_dry_run_changes_nothing(simulated, name):
    """The same call without the option shows that there was something to change."""
    if name.startswith(("build", "prepare")):
        edit(simulated.path, "{name: app}", "{name: app}, {name: new}")
    elif "add" in name:
        edit(simulated.path, "members:\n", NEW_MEMBER)
    elif "replace" in name:
        simulated.stop("c")
        simulated.etcd.pass_time(30)
    before = describe(simulated)
    call(simulated, name, dry_run=True)
    assert describe(simulated) == before
    call(simulated, name, dry_run=False)
    assert (describe(simulated) == before) is name.startswith(("plan_", "compare"))


def test_all_functions_are_found():
    assert sorted(list_functions_with_options()) == sorted(ARGUMENTS)


def test_a_dry_run_publishes_nothing(simulated, tmp_path_factory):
    published = tmp_path_factory.mktemp("www")
    options = replace(simulated.options, dry_run=True)
    imagegen.renew(simulated.loaded, options, imagegen.RenewalRequest(publish=published))
    assert not any(published.iterdir())


@pytest.mark.parametrize("function", [imagegen.prepare, imagegen.build_cluster])
def test_a_dry_run_does_not_create_a_store(tmp_path, function):
    options = imagegen.Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki", dry_run=True)
    function(imagegen.load_spec(EXAMPLES / "smallest.yaml", now=NOW), options)
    assert not any(tmp_path.iterdir())
