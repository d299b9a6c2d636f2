"""Programs that run as root on a member do not use files that other users control."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from imagegen.documents import guest
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import Member
from tests.real_etcd.backups import BACKUP, SERVER, back_up, imagegen, running

pytestmark = [pytest.mark.etcd, pytest.mark.xdist_group("privileges")]

#: A file of root that a link could lead to.
VICTIM = "/etc/victim"
#: A program that leaves a file if it runs as root.
MARK, PAYLOAD = "/etc/ran-as-root", "import os; os.geteuid() or open('/etc/ran-as-root', 'w')"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceCluster]:
    spec = BACKUP.replace("REPOSITORY", SERVER) + "renewal: {}\n"
    with running(spec, tmp_path_factory.mktemp("privileges")) as cluster:
        assert back_up(cluster.members[0])["reason"] == ""
        yield cluster


def sh(member: Member, script: str, user: str = "root") -> str:
    done = member.run("setpriv", f"--reuid={user}", "sh", "-ec", script, timeout=200)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def create_victim(member: Member) -> None:
    sh(member, f"rm -f {VICTIM}; umask 077; echo '{{\"proven_keys\": 4711}}' >{VICTIM}")


def plant_module(member: Member, home: str, user: str) -> None:
    """Create a file that Python runs at its start if this is its home directory."""
    folder = sh(member, f"HOME={home} python3 -c 'import site; print(site.USER_SITE)'").strip()
    sh(member, f'mkdir -p {folder}; echo "{PAYLOAD}" >{folder}/planted.pth', user)


def test_user_backup_cannot_run_code_as_root(cluster: NamespaceCluster) -> None:
    member = cluster.members[0]
    plant_module(member, "/var/lib/imagegen-backup", "backup")
    assert back_up(member)["reason"] == ""
    assert not (member.folder / MARK.lstrip("/")).exists()


def test_user_etcd_cannot_run_code_as_root(cluster: NamespaceCluster) -> None:
    """The start check runs as root, with the home directory of etcd's user."""
    member = cluster.members[0]
    plant_module(member, "/var/lib/etcd", "etcd")
    sh(member, "systemctl restart etcd")
    assert not (member.folder / MARK.lstrip("/")).exists()


def test_user_backup_cannot_publish_a_file_of_root(cluster: NamespaceCluster) -> None:
    member = cluster.members[0]
    create_victim(member)
    sh(member, f"ln -sf {VICTIM} /var/lib/imagegen-backup/facts.json", "backup")
    metrics = back_up(member)
    sh(member, "rm -f /var/lib/imagegen-backup/facts.json")
    assert metrics.get("proven_keys") != "4711.0"


@pytest.mark.parametrize("job", ["backup", "renewal"])
def test_metrics_are_not_written_through_links(cluster: NamespaceCluster, job: str) -> None:
    """The directory for metrics, and its parent, belong to node exporter's user."""
    member, metrics = cluster.members[1], Path(guest.METRICS)
    start = f"systemctl reset-failed; systemctl start imagegen-{job} || :"
    victim = "/etc/etcd/ca.pem"  # the unit for renewal may write there
    before = sh(member, f"cat {victim}")
    sh(member, f"chown -R nobody {metrics.parent}")
    for name in (f"imagegen_{job}.new", f".imagegen_{job}.prom.new", f"imagegen_{job}.prom"):
        sh(member, f"ln -sf {victim} {metrics / name}", "nobody")
    sh(member, start)
    assert sh(member, f"cat {victim}") == before
    assert f"imagegen_{job}_last_run" in sh(member, f"cat {metrics}/imagegen_{job}.prom")

    sh(member, f"mv {metrics} {metrics}.old; ln -s /etc/etcd {metrics}", "nobody")
    sh(member, start)
    sh(member, f"rm {metrics}; mv {metrics}.old {metrics}")
    assert not list((member.folder / "etc/etcd").glob("*imagegen*"))


def test_scripts_ignore_the_python_settings_of_their_caller(cluster: NamespaceCluster) -> None:
    """`sudo -E` and `su` keep HOME, the directory and the variables of an ordinary user."""
    member, home = cluster.members[2], "/var/lib/operator"
    sh(member, f"install -d -o nobody {home}")
    plant_module(member, home, "nobody")
    for name in ("sitecustomize", "json"):
        sh(member, f'echo "{PAYLOAD}" >{home}/{name}.py', "nobody")
    imagegen(cluster, "apply", "cluster.yaml")
    script = member.folder.parents[1] / f"out/small/apply/{member.name}/apply.sh"
    output = sh(member, f"cd {home}; HOME={home} PYTHONPATH={home} sh {script} restart")
    assert output.endswith("done\n")
    assert not (member.folder / MARK.lstrip("/")).exists()
