"""Back up running clusters with restic, prove the backups, and restore them."""

import json
import shlex
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from tests.conftest import require_program
from tests.docs.pages import read_section
from tests.harness.namespaces.sshd import Ssh, create_key
from tests.harness.waiting import eventually
from tests.helpers.command import edit
from tests.real_etcd.backups import (
    BACKUP,
    SERVER,
    back_up,
    compose_old_backup,
    follow_set_up,
    imagegen,
    make_due,
    running,
)
from tests.real_etcd.recovery import Recovery
from tests.real_etcd.snapshots import KEYS, held_by, new_cluster
from tests.real_etcd.typist import Typist

pytestmark = pytest.mark.etcd


def test_a_new_cluster_from_a_proven_backup(tmp_path: Path) -> None:
    with running(BACKUP.replace("REPOSITORY", SERVER), tmp_path) as cluster:
        first, second, third = cluster.members
        for key, value in KEYS.items():
            cluster.etcdctl("put", key, value)
        user_data = (tmp_path / "out/small/members/small-1/user-data").read_text()
        assert first.run("sh", "-c", yaml.safe_load(user_data)["runcmd"][-1]).returncode == 0
        assert "imagegen-backup.timer" in first.run("systemctl", "list-timers").stdout
        made = back_up(first)
        assert (made["reason"], float(made["proven_keys"])) == ("", len(KEYS))
        assert made["proven_timestamp_seconds"] == made["last_success_timestamp_seconds"]
        # The others see this backup, as a new machine for a member does.
        seen = back_up(second)
        assert seen["last_success_timestamp_seconds"] == made["last_success_timestamp_seconds"]
        assert imagegen(cluster, "backup", "list", "cluster.yaml").count("small-") == 1

        # Backups of another cluster with this name do not count, and no member adds any to them.
        config = third.folder / "etc/imagegen/backup.json"
        config.write_text(config.read_text().replace('"cluster_id": "', '"cluster_id": "f'))
        assert back_up(third)["reason"] == "etcd"
        assert imagegen(cluster, "backup", "list", "cluster.yaml").count("small-") == 1

        output = imagegen(cluster, "backup", "restore", "cluster.yaml", "saved.db")
        for member in cluster.members:
            member.close()
        imagegen(cluster, *shlex.split(output.splitlines()[-1])[1:])
    database = (tmp_path / "saved.db").read_bytes()
    with new_cluster(tmp_path / "out/small", "3.4", tmp_path / "new", database) as cluster:
        for check in [member.start_check() for member in cluster.members]:
            assert check.wait(60) == 0
        for member in cluster.members:
            member.start()
        cluster.wait_until_healthy()
        assert held_by(cluster, url=cluster.members[0].client_url) == KEYS


def test_the_first_backup_after_the_first_member_was_replaced(tmp_path: Path) -> None:
    with running("", tmp_path) as cluster:
        lost = f"--id {cluster.members[0].member_id:x} --wait 5m"
        operator = Recovery(cluster, tmp_path, "3.4")
        operator.replace(f"imagegen member replace cluster.yaml small-1 {lost}", "small-1")
        Ssh(cluster, tmp_path / "ssh")
        assert "saved a backup" in follow_set_up(cluster, tmp_path)
        assert imagegen(cluster, "backup", "list", "cluster.yaml").count("small-") == 1


def test_backups_with_authentication(tmp_path: Path) -> None:
    backup = BACKUP.replace("REPOSITORY", SERVER)
    with running(f"clients: [{{name: backup}}]\n{backup}  client: backup\n", tmp_path) as cluster:
        cluster.etcdctl("put", "a", "b")
        for name in ("root", "backup"):
            cluster.etcdctl("user", "add", name, "--no-password")
            cluster.etcdctl("user", "grant-role", name, "root")
        cluster.etcdctl("auth", "enable")
        made = back_up(cluster.members[0])
        assert (made["reason"], float(made["proven_keys"])) == ("", 1)


def test_backups_over_sftp(tmp_path: Path) -> None:
    """The member checks the server's key, and logs in with its own."""
    ssh, served = tmp_path / "ssh", tmp_path / "sftp"
    ssh.mkdir()
    served.mkdir()
    host_key = create_key(ssh / "host-key")
    (ssh / "authorized").write_text(create_key(tmp_path / "backup-key"))
    (ssh / "config").write_text(
        f"Port 2200\nHostKey {ssh}/host-key\nAuthorizedKeysFile {ssh}/authorized\nStrictModes no\n"
        "UsePAM no\nPidFile none\nSubsystem sftp internal-sftp\n"
    )
    backup = BACKUP.replace("REPOSITORY", f"sftp://root@192.0.2.1:2200/{served}/restic")
    backup += f"  ssh_key_file: backup-key\n  ssh_host_key: {' '.join(host_key.split()[:2])}\n"
    server = ("sh", "-c", f"mkdir -p /run/sshd; exec /usr/sbin/sshd -D -f {ssh}/config")
    with running(backup, tmp_path) as cluster:
        shutil.copy("/etc/passwd", cluster.operator.folder / "etc")  # sshd needs its user
        with cluster.operator.while_running(*server):
            made = back_up(cluster.members[0])
        assert (made["reason"], float(made["proven_keys"])) == ("", 0)
        assert (served / "restic/config").exists()


def expire(certificate: Path, pki: Path) -> None:
    """Sign a member's certificate again, so that it has expired yesterday."""
    old = x509.load_pem_x509_certificate(certificate.read_bytes())
    [ca_file], [key_file] = (
        list(pki.glob(f"*/current/client-ca{end}")) for end in (".pem", "-key.pem")
    )
    ca = x509.load_pem_x509_certificate(ca_file.read_bytes())
    key = load_pem_private_key(key_file.read_bytes(), password=None)
    yesterday = datetime.now(UTC) - timedelta(days=1)
    new = x509.CertificateBuilder(
        ca.subject, old.subject, old.public_key(), 7, yesterday - timedelta(days=1), yesterday
    )
    for extension in old.extensions:
        new = new.add_extension(extension.value, extension.critical)
    certificate.write_bytes(new.sign(key, SHA256()).public_bytes(Encoding.PEM))


def test_faults_are_in_the_metrics_and_harm_nothing(tmp_path: Path) -> None:
    with running(BACKUP.replace("REPOSITORY", SERVER), tmp_path) as cluster:
        member = cluster.members[0]
        process, config = member.etcd, member.folder / "etc/imagegen"
        good = back_up(member)
        assert good["reason"] == ""
        make_due(member)

        def check(reason: str) -> None:
            found = back_up(member)
            assert found["reason"] == reason
            assert found["last_success_timestamp_seconds"] == good["last_success_timestamp_seconds"]

        def restic(*arguments: str) -> tuple[str, ...]:
            login = (
                "RESTIC_PASSWORD=correct horse",
                f"RESTIC_REPOSITORY={SERVER}",
                f"HOME={tmp_path}",
            )
            return ("env", *login, require_program("restic-0.14"), *arguments)

        password = config / "backup-password"
        password.write_text("wrong")
        check("repository")
        password.unlink()
        check("secrets")
        password.write_text("correct horse")

        environment = config / "backup-environment"
        environment.write_text("RESTIC_REPOSITORY=rest:http://192.0.2.1:8002/\n")
        check("repository")  # nothing listens there
        environment.unlink()

        locks = tmp_path / "rest/locks"
        with cluster.operator.while_running(*restic("prune")):
            eventually(lambda: any(locks.iterdir()), "a lock")
        check("backup")
        for lock in locks.iterdir():
            lock.unlink()

        state = "/var/lib/imagegen-backup"
        member.run("mount", "-t", "tmpfs", "-o", "size=16k,uid=backup,mode=700", "tmpfs", state)
        assert back_up(member)["reason"] == "disk"
        unmounted = member.run("umount", state)
        assert unmounted.returncode == 0, unmounted.stderr

        hour = f"{datetime.now() + timedelta(hours=1):%Y-%m-%d %H:%M:%S}"
        tag = f"--tag=cluster-id={cluster.manifest['cluster_id']},revisions=1-1,member=x,size=1"
        command = restic("backup", tag, "--host=small", f"--time={hour}", "--stdin")
        done = cluster.operator.run(*command, stdin="from a wrong clock")
        assert done.returncode == 0, done.stderr
        certificate = config.parent / "etcd/server.pem"
        valid = certificate.read_bytes()
        expire(certificate, tmp_path / "pki")
        check("etcd")
        certificate.write_bytes(valid)

        last = back_up(member)
        assert (last["reason"], last["future_snapshots"]) == ("", "1.0")
        assert last["last_success_timestamp_seconds"] > good["last_success_timestamp_seconds"]
        assert member.etcd == process
        assert cluster.operator.run(*restic("check")).returncode == 0


def test_running_members_get_and_lose_backups(tmp_path: Path) -> None:
    backup = BACKUP.replace("REPOSITORY", "/opt/backups") + "  keep: {hourly: 1}\n"
    with running("", tmp_path) as cluster:
        first = cluster.members[0]
        spec, process = tmp_path / "cluster.yaml", first.etcd
        script = str(tmp_path / "out/small/apply/small-1/apply.sh")
        before = spec.read_text()
        spec.write_text(before + backup)
        imagegen(cluster, "apply", "cluster.yaml")
        for _ in range(2):
            done = first.run("sh", script)
            assert done.returncode == 0, done.stdout + done.stderr
        assert first.run("systemctl", "is-enabled", "imagegen-backup.timer").returncode == 0

        # Only the operator creates a repository in a directory: a share may not be mounted.
        assert back_up(first)["reason"] == "repository"
        login = ("RESTIC_PASSWORD=correct horse", "RESTIC_REPOSITORY=/opt/backups")
        restic = ("env", *login, "restic")
        assert first.run(*restic, "init").returncode == 0
        other = ("--tag=cluster-id=f", "--host=small", "--stdin")
        assert first.run(*restic, "backup", *other, stdin="of another cluster").returncode == 0
        for days in (3, 2):
            assert (
                first.run(*restic, *compose_old_backup(cluster, days), stdin="old").returncode == 0
            )
        first.run("chown", "-R", "backup", "/opt/backups")
        make_due(first)
        for _ in range(2):
            assert back_up(first)["reason"] == ""
        listing = first.run(*restic, "snapshots", "--json", "--no-lock").stdout
        tags = [snapshot["tags"][0] for snapshot in json.loads(listing)]
        # What remains is the newest backup, and the proven one with its proof.
        assert (tags.count("cluster-id=f"), len(tags)) == (1, 4)

        spec.write_text(before)
        imagegen(cluster, "apply", "cluster.yaml")
        done = first.run("sh", script)
        assert done.returncode == 0, done.stdout + done.stderr
        assert first.run("systemctl", "is-enabled", "imagegen-backup.timer").returncode != 0
        assert not list((first.folder / "etc/imagegen").glob("backup*"))
        assert first.etcd == process


def test_no_secret_of_a_stolen_seed_works_after_the_steps_of_the_page(tmp_path: Path) -> None:
    keys = read_section("certificate-repair", "2. Replace and revoke the member's keys")
    client = read_section("certificate-repair", "3. Replace the secrets for backups")
    backups = read_section("lost-workstation", "6. Replace the backups' secrets")
    backup = BACKUP.replace("REPOSITORY", SERVER)
    with running(f"clients: [{{name: backup}}]\n{backup}  client: backup\n", tmp_path) as cluster:
        Ssh(cluster, tmp_path / "ssh")
        typist, thief = Typist(cluster, tmp_path, {"restic": "restic-0.18"}), tmp_path / "thief"
        assert back_up(cluster.members[0])["reason"] == ""
        for folder in ("etc/etcd", "etc/imagegen"):
            shutil.copytree(cluster.members[0].folder / folder, thief, dirs_exist_ok=True)

        def list_successes(repository: str) -> list[bool]:
            restic = ("restic-0.18", "-r", repository, "-p", f"{thief}/backup-password")
            reading = (require_program(restic[0]), *restic[1:], "--no-cache", "snapshots")
            results = [
                cluster.try_etcdctl(
                    *("put", "a", "b", "--command-timeout=3s"),
                    CERT=f"{thief}/{pair}.pem",
                    KEY=f"{thief}/{pair}-key.pem",
                )
                for pair in ("server", "peer", "backup-client")
            ]
            return [not done.returncode for done in (*results, cluster.operator.run(*reading))]

        assert list_successes(SERVER) == [True, False, True, True]
        warnings = typist.follow(keys.replace("demo-1", "small-1"))
        assert "backup.client" in warnings
        assert "warning: backup: " in warnings
        edit(tmp_path / "cluster.yaml", SERVER, f"{SERVER}new/")
        assert "saved a backup" in typist.follow(client + backups)
        assert list_successes(f"{SERVER}new/") == [False] * 4
        assert "small-" in typist.type("imagegen backup list cluster.yaml")
