"""Follow "Patroni" in docs/other-restores.md with real Patroni and PostgreSQL."""

import json
import re
import shutil

import pytest

from tests.docs.pages import read_section
from tests.harness.namespaces.cluster import booted
from tests.harness.namespaces.sshd import Ssh
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd.patroni import PatroniNode
from tests.real_etcd.specs import spec_with

pytestmark = [pytest.mark.etcd, pytest.mark.full]

SECTION = read_section("other-restores", "Patroni")
RESTORE = ("snapshot", "restore", "cluster.yaml", "demo.db")
COMMANDS = re.findall(r"^ *(\$|primary#|replica#) (.*)", SECTION, re.MULTILINE)


def run_on_node(node: PatroniNode, command: str) -> None:
    """Run a command of the page. The nodes have neither systemd nor Patroni's usual port."""
    match command.split():
        case "systemctl", "start" | "stop" as verb, "patroni":
            getattr(node, verb)()
        case "until", "curl", "-sf", url, *_:
            node.wait_for(url.rstrip(";").rpartition("/")[2])
        case _:
            raise AssertionError(command)


def restore_over_ssh(cluster, ssh) -> None:
    assert "/service/demo/leader" in ssh.imagegen(*RESTORE, cwd=cluster.folder)
    assert list_keys(cluster) == {"config", "initialize"}


def restore_with_scripts(cluster, _) -> None:
    """The snapshot's leader comes back, although that node lacks the rows."""
    assert "patroni-restore" in list_kinds(cluster.imagegen(*RESTORE, "--yes"))
    for name in cluster.names:
        shutil.copy(cluster.folder / "demo.db", cluster.output / "restore" / name / "snapshot.db")
    cluster.run_scripts("restore")
    cluster.wait_until_healthy()
    assert cluster.etcdctl("get", "/service/demo/leader", "--print-value-only").strip() == "node1"


def list_keys(cluster) -> set[str]:
    keys = cluster.etcdctl("get", "--prefix", "/service/demo/", "--keys-only").split()
    return {key.removeprefix("/service/demo/") for key in keys}


@pytest.mark.parametrize("over_ssh", [True, False], ids=["SSH", "scripts"])
def test_every_row_survives_a_snapshot_from_before_a_switchover(over_ssh, tmp_path):
    archive, _ = real_archive(tmp_path, "3.7")
    spec = (
        spec_with(archive).replace("cluster: small", "cluster: demo")
        + "clients: [{name: patroni}]\n"
    )
    with booted(spec, "3.7", tmp_path, tmp_path) as cluster:
        ssh = Ssh(cluster, tmp_path / "ssh")
        cluster.imagegen("build", "cluster.yaml", "--for", "patroni")
        with PatroniNode(cluster, 1) as former, PatroniNode(cluster, 2) as primary:
            for node, role in ((former, "primary"), (primary, "replica")):
                node.start()
                node.wait_for(role)
            cluster.imagegen("snapshot", "save", "cluster.yaml", "demo.db")
            change = json.dumps({"leader": former.name, "candidate": primary.name})
            eventually(
                lambda: former.ask("switchover", "-d", change) or primary.ask("primary"),
                "a switchover",
                seconds=180,
            )
            primary.wait_for("primary")
            former.wait_for("replica")
            former.stop()  # so that it lacks the rows
            assert primary.query("create table t as select generate_series(1, 100)") == "SELECT 100"

            if over_ssh:
                refusal = ssh.imagegen(*RESTORE, cwd=tmp_path, status=1)
                assert "patroni-running" in list_kinds(refusal)

            for prompt, command in COMMANDS:
                if prompt != "$":
                    run_on_node(primary if prompt == "primary#" else former, command)
                elif command.startswith("imagegen "):
                    assert command.split()[1:] == [*RESTORE, "--ssh"]
                    (restore_over_ssh if over_ssh else restore_with_scripts)(cluster, ssh)
                elif not over_ssh:
                    done = cluster.shell(f"cd {tmp_path} && {command}")
                    assert done.returncode == 0, done.stderr

            assert primary.ask("primary")
            former.wait_for("replica")
            for node in (primary, former):
                eventually(
                    lambda n=node: n.query("select count(*) from t") == "100",
                    "all rows",
                    seconds=120,
                )
