"""Look after a cluster from a machine that reaches only a jump host, with real sshd and etcd."""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.namespaces.cluster import NamespaceCluster, require_namespaces
from tests.harness.namespaces.systemd import Booted
from tests.helpers.cluster_commands import CLUSTER_COMMANDS
from tests.helpers.command import Run
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd import jump_host
from tests.real_etcd.jump_host import JumpHost, find_command
from tests.real_etcd.specs import spec_with

#: The tests continue with the cluster of the first one.
pytestmark = [pytest.mark.etcd, pytest.mark.xdist_group("jump-host")]

SETTINGS = "secrets: external\nauthentication: true\nclients: [{name: patroni, for: patroni}]\n"


@pytest.fixture(scope="module")
def jump(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JumpHost]:
    """Form a cluster with the commands that the build prints."""
    require_namespaces("3.7")
    folder = tmp_path_factory.mktemp("site")
    spec = spec_with(real_archive(folder, "3.7")[0]) + jump_host.SETTING + SETTINGS
    (folder / "cluster.yaml").write_text(spec)
    built = Run("build", "cluster.yaml", cwd=folder)
    assert built.status == 0, built.err
    with ExitStack() as closing:
        closing.callback(shutil.rmtree, folder / "lab", ignore_errors=True)
        output = folder / "out/small"
        cluster = NamespaceCluster(output, "3.7", folder / "lab", closing, machine=Booted)
        closing.enter_context(cluster.serving(folder))
        jump = JumpHost(cluster)
        closing.callback(jump.close)
        for member in cluster.members:
            member.start()
        jump.type(find_command(built.out, "member send-keys"))
        jump.type(find_command(built.out, "status"))
        yield jump


def test_a_lost_member_is_replaced_and_revoked(jump: JumpHost) -> None:
    cluster, lost = jump.cluster, jump.cluster["small-3"]
    cluster.etcdctl("put", "before", "kept")
    jump.type("imagegen snapshot save cluster.yaml before.db")
    lost.cut_power()
    report = jump.type("imagegen status cluster.yaml", status=1)
    assert list_kinds(report, about=f": {lost.name}: ") == ["unreachable"]
    replace = find_command(report, "member replace")
    steps = jump.type(replace)

    jump.type(f"ssh-keygen -f {jump.ssh.known_hosts} -R {lost.addresses[0]}")
    jump.ssh.start_server(new := cluster.new_machine(lost.name))
    new.start()
    jump.type(find_command(steps, "member send-keys"))
    jump.type(f"{replace} --wait 5m")
    jump.type(find_command(steps, "certs renew") + " --yes")
    jump.type(find_command(steps, "certs revoke") + " --yes")

    jump.type("imagegen status cluster.yaml --wait 5m")
    assert all("ETCD_PEER_CRL_FILE" in member.settings for member in cluster.members)
    assert cluster.etcdctl("get", "before", "--print-value-only") == "kept"


def list_secrets(store: Path) -> Iterator[str]:
    """Yield a line of each private key in all generations, and each password."""
    for key in store.glob("generations/**/*-key.pem"):
        yield key.read_text().splitlines()[2]
    for passwords in store.glob("generations/*/passwords.json"):
        yield from json.loads(passwords.read_text()).values()


def write_other_files(jump: JumpHost) -> None:
    folder = jump.cluster.folder
    spec = (folder / "cluster.yaml").read_text()
    planned = "members:\n  - {name: small-4, address: 192.0.2.14}\n"
    (folder / "larger.yaml").write_text(spec.replace("members:\n", planned))
    (folder / "password").write_text("the repository's password\n")
    backup = "backup: {repository: 'rest:http://192.0.2.1:8000/', password_file: password}\n"
    (folder / "backup.yaml").write_text(spec.replace(SETTINGS, backup))
    if not (folder / "undelivered").exists():  # a store with keys that small-1 does not have
        shutil.copytree(folder / "pki", folder / "undelivered", symlinks=True)
        jump.type("imagegen certs renew cluster.yaml --new-keys --pki undelivered -o elsewhere")
    if not (folder / "mixed").exists():  # a store whose members also have scripts
        shutil.copytree(folder / "pki", folder / "mixed", symlinks=True)
        jump.type("imagegen build cluster.yaml --target existing --pki mixed -o scripts")
    with (jump.ssh.folder / "config").open("a") as config:  # `adopt` has no spec
        config.write(f"Host 192.0.2.11\nProxyJump {jump_host.ADDRESS}\n")


@pytest.mark.parametrize("command", CLUSTER_COMMANDS)
def test_a_command_does_not_need_a_route(jump: JumpHost, command: str) -> None:
    """It has the same result and the same refusals, and its log has no secret."""
    write_other_files(jump)
    arguments, status = CLUSTER_COMMANDS[command]
    line = f"imagegen {command} {arguments} --ssh --debug"
    direct = jump.type(line.replace("WAY", "direct"), status=status, has_route=True)
    tunnelled = jump.type(line.replace("WAY", "tunnelled"), status=status)

    assert list_kinds(tunnelled, about="error") == list_kinds(direct, about="error")
    assert re.search(r"(?m)^debug: .* [\d.]+ s$", tunnelled), tunnelled
    # The firewall drops every request that does not use SSH.
    assert not re.search(r"192\.0\.2\.1[123]\b.*(Timeout|Permission)Error", tunnelled), tunnelled
    secrets = list(list_secrets(jump.cluster.folder / "pki/small"))
    assert len(secrets) > 10
    assert not [secret for secret in secrets if secret in direct + tunnelled]
