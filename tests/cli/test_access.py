"""imagegen.cli.access: commands without a route to their cluster."""

import json
import re

import pytest

from tests.conftest import MODULE_PATHS, ROOT
from tests.helpers.cluster_commands import CLUSTER_COMMANDS, OTHER_COMMANDS
from tests.helpers.command import Run, all_commands, tree
from tests.helpers.kinds import list_kinds

REVOKE = ("certs", "revoke", "cluster.yaml", "--member", "b")


@pytest.fixture
def remote(simulated):
    """Return a cluster that only SSH reaches."""
    simulated.has_route = False
    return simulated


def add_jump_host(cluster) -> None:
    cluster.write_spec(cluster.path.read_text() + "ssh: {jump_host: jump.example.org}\n")


def test_every_command_is_classified():
    assert sorted(all_commands()) == sorted((*CLUSTER_COMMANDS, *OTHER_COMMANDS))


@pytest.mark.parametrize("command", list(all_commands()))
def test_exactly_the_commands_for_a_cluster_have_ssh(command, tmp_path):
    help_text = Run(*command.split(), "--help", cwd=tmp_path).out
    assert bool(re.search(r"(?m)^  --ssh  ", help_text)) is (command in CLUSTER_COMMANDS)


def test_only_one_package_opens_connections():
    opening = re.compile(r"socket\.(socket|create_connection)\(|urlopen\(")
    paths = {
        path.relative_to(ROOT / "imagegen")
        for path in MODULE_PATHS
        if opening.search(path.read_text())
    }
    allowed = ("client/direct.py", "ssh/", "on_member/", "lab/", "cli/commands/lab.py")
    assert [path for path in paths if not str(path).startswith(allowed)] == []


def test_a_cluster_out_of_reach_has_an_unknown_health(remote):
    output = remote.imagegen("status", "cluster.yaml", status=1)
    assert "cannot reach any member" in output
    assert "not healthy" not in output
    assert "--ssh" in output
    report = json.loads(remote.try_imagegen("status", "cluster.yaml", "--json").stdout)
    assert (report["healthy"], report["health"]) == (False, "unknown")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "command", ["member remove cluster.yaml c", "snapshot save cluster.yaml x"]
)
def test_other_commands_without_a_route_suggest_ssh(remote, command):
    assert "pass --ssh" in remote.imagegen(*command.split(), status=1)
    remote.imagegen(*command.split(), "--ssh")


def test_a_stopped_member_is_not_healthy_and_its_hint_keeps_ssh(remote):
    remote.stop("c")
    remote.etcd.pass_time(30)
    output = remote.imagegen("status", "cluster.yaml", "--ssh", status=1)
    assert "not healthy" in output
    assert re.search(r"imagegen member replace cluster\.yaml .*--ssh", output)


@pytest.mark.slow
def test_a_jump_host_is_used_without_the_option(remote):
    add_jump_host(remote)
    remote.imagegen("certs", "revoke", "cluster.yaml", "--client", "app", "--ssh", "--yes")
    assert "not checked" not in remote.imagegen("status", "cluster.yaml")
    output = remote.imagegen("build", "cluster.yaml", "--new-cluster", "--force", status=1)
    assert "old-cluster-running" in list_kinds(output)


@pytest.mark.parametrize("options", [(), ("--ssh", "--yes"), ("--ssh", "--dry-run")])
def test_a_certificate_in_use_is_not_revoked(remote, options):
    add_jump_host(remote)
    remote.imagegen("certs", "renew", "cluster.yaml", "--member", "b", "--new-keys")
    before = tree(remote.pki)
    assert "certificate-in-use" in list_kinds(remote.imagegen(*REVOKE, *options, status=1))
    assert tree(remote.pki) == before


@pytest.mark.parametrize("silent", ["b", "abc"])
def test_a_revocation_that_its_member_does_not_confirm(remote, silent):
    remote.imagegen("certs", "renew", "cluster.yaml", "--member", "b", "--new-keys")
    for name in silent:
        remote.power_off(name)
    before = tree(remote.pki)
    assert "unchecked" in list_kinds(remote.imagegen(*REVOKE, "--ssh", "--yes", status=1))
    assert "cannot be undone" in remote.try_imagegen(*REVOKE, typed="n\n").stderr
    assert tree(remote.pki) == before
    assert "cannot check" in remote.imagegen(*REVOKE)  # a CA may be kept offline


def test_a_restore_without_a_route_suggests_ssh_before_it_asks(remote):
    remote.imagegen("snapshot", "save", "cluster.yaml", "saved.db", "--ssh")
    shown = remote.try_imagegen("snapshot", "restore", "cluster.yaml", "saved.db", typed="n\n")
    assert "pass --ssh" in shown.stdout
