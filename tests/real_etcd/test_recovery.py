"""Play each section of docs/recovery.md as it is written, and count the lost writes."""

import re
import shutil
import sys
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial

import pytest
import yaml

from imagegen.documents import guest
from imagegen.pki.sign import create_authority
from imagegen.session.snapshot import read_snapshot
from tests.docs.pages import list_shell_lines, read_named_section
from tests.fixtures.older import VERSIONS as RELEASES
from tests.fixtures.older import read_user_data
from tests.harness.namespaces.cluster import NamespaceCluster, booted, build, require_namespaces
from tests.harness.namespaces.sshd import Ssh
from tests.harness.versions import MAIN_VERSIONS, spec_for
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd.clusters import cluster_of
from tests.real_etcd.recovery import Recovery, WithOwnTemporaryFiles, open_recovery
from tests.real_etcd.rollouts import Rollouts
from tests.real_etcd.snapshots import back_up
from tests.real_etcd.specs import spec_with, write_spec

from .recovery import SECTIONS, format_spec, list_commands, read_old_settings

pytestmark = pytest.mark.etcd

ROTATE = ("certs", "rotate-ca", "cluster.yaml")

#: For procedures that do not depend on the version of etcd.
on_main_versions = pytest.mark.parametrize("etcd", MAIN_VERSIONS)


def test_every_section_has_a_test():
    names = {f"test_{title.lower().replace(' ', '_')}" for title in SECTIONS}
    assert names <= globals().keys()


@on_main_versions
def test_one_machine_is_lost(etcd, tmp_path):
    [replace] = (line for line in list_commands("One machine is lost") if " replace " in line)
    with open_recovery(etcd, tmp_path) as recovery, recovery.cluster.written_to():
        recovery.cluster["demo-2"].kill()
        output = recovery.replace(replace, "demo-2")
        rescue = "snapshot rescue cluster.yaml --ssh FILE --from demo-2"
        assert output.index(rescue) < output.index("removed")
        recovery.wait_until_healthy()


@on_main_versions
def test_no_quorum(etcd, tmp_path):
    """A new cluster starts without its third machine. Later, two machines lose power."""
    [without] = list_commands("No quorum", prompt="member#")
    require_namespaces(etcd)
    built = build(spec_for(etcd, format_spec()), tmp_path)
    with ExitStack() as closing:
        recovery = Recovery(
            NamespaceCluster(built, etcd, tmp_path / "lab", closing, ("usr/local", "run")),
            tmp_path,
            etcd,
        )
        *waiting, last = recovery.cluster.members
        checks = [machine.start_check() for machine in waiting]
        for check in checks:
            closing.callback(check.kill)
        for machine, check in zip(waiting, checks, strict=True):
            confirm = partial(machine.run, sys.executable, *without.split())
            eventually(lambda confirm=confirm: confirm().returncode == 0, "the check is waiting")
            assert check.wait(300) == 0
            machine.start()
        last.boot()
        recovery.cluster.wait_until_healthy()
        with recovery.cluster.written_to():
            recovery.wait_for_writes()
            for machine in waiting:
                machine.kill()
            assert "Start the members that are down" in recovery.find_hint("quorum")
            for machine in waiting:
                machine.start()
            recovery.wait_until_healthy()


def test_a_voter_without_a_machine(etcd, tmp_path):
    """A second voter was added without imagegen, so there is no quorum before it starts."""
    with cluster_of("a", etcd, tmp_path) as cluster:
        recovery = Recovery(cluster, tmp_path, etcd)
        cluster.etcdctl("put", "key", "value")
        write_spec(tmp_path, "ab", etcd)
        cluster.etcdctl("member", "add", "b", "--peer-urls=https://192.0.2.12:2380")
        assert recovery.find_hint("no-quorum").endswith(": imagegen member add SPEC b")
        recovery.run("imagegen member add cluster.yaml b")
        cluster.new_machine("b").boot()
        cluster.wait_until_healthy()
        assert cluster.etcdctl("get", "key", "--print-value-only") == "value"
        recovery.run("imagegen member add cluster.yaml b")
        recovery.run("imagegen status cluster.yaml")


def test_save_the_data_on_a_disk(tmp_path):
    """With systemd, etcd's own user and SSH. No file is left on the member."""
    [rescue] = list_commands("Save the data on a disk")
    archive, _ = real_archive(tmp_path, "3.6")
    install = yaml.safe_load(spec_with(archive))["install"]
    spec = format_spec(3, prefix="192.0.2.1") + yaml.safe_dump({"install": install})
    with booted(spec, "3.6", tmp_path, tmp_path, WithOwnTemporaryFiles) as cluster:
        [machine] = cluster.members
        (machine.folder / "var/tmp").chmod(0o1777)
        cluster.etcdctl("put", "key", "only on this disk")
        machine.stop()
        ssh = Ssh(cluster, tmp_path / "ssh")
        with ssh.start(sys.executable, "-m", *rescue.split(), cwd=tmp_path) as process:
            output, _ = process.communicate(timeout=600)
        assert process.returncode == 0, output
        assert "with revision 2\n" in output
        assert b"only on this disk" in read_snapshot(tmp_path / "left.db").path.read_bytes()
        assert not list((machine.folder / "var/tmp").glob("imagegen-*"))


@pytest.mark.parametrize("etcd", ["3.5"])
def test_members_of_every_release_are_rescued(etcd, tmp_path):
    """The script needs only etcd's settings. Without a WAL, it saves the database and warns."""
    rescue = "imagegen snapshot rescue cluster.yaml saved.db --from a"
    with cluster_of("a", etcd, tmp_path) as cluster:
        recovery, [machine] = Recovery(cluster, tmp_path, etcd), cluster.members
        cluster.etcdctl("put", "key", "only on this disk")
        machine.stop()
        for release in RELEASES:
            settings = read_old_settings(read_user_data(release))
            (machine.folder / guest.ETCD_DEFAULTS.lstrip("/")).write_text(settings)
            assert recovery.rescue(rescue).endswith("with revision 2\n")
            (tmp_path / "saved.db").unlink()
        shutil.rmtree(recovery.get_data("a") / "member/wal")
        assert "incomplete-rescue" in list_kinds(recovery.rescue(rescue))
        assert b"only on this disk" in (tmp_path / "saved.db").read_bytes()


def test_one_survivor(etcd, tmp_path):
    """All machines lose power, and one returns. Its last writes are only in its WAL."""
    save, rescue = list_commands("One survivor")
    with open_recovery(etcd, tmp_path) as recovery:
        survivor, database = (
            recovery.cluster["demo-3"],
            recovery.get_data("demo-3") / "member/snap/db",
        )
        with recovery.cluster.written_to() as writer:
            recovery.wait_for_writes()
            back_up(survivor, tmp_path / "earlier")
            recovery.wait_for_writes()
            # Without the first member, the survivor has to acknowledge every further write.
            recovery.cluster["demo-1"].kill()
            recovery.wait_for_writes()
            for machine in reversed(recovery.cluster.members):
                machine.kill()
        shutil.copy(next((tmp_path / "earlier").rglob("db")), database)
        survivor.start()
        assert "imagegen snapshot rescue SPEC FILE" in recovery.find_hint("quorum", "One survivor")
        assert "imagegen snapshot rescue cluster.yaml FILE --from demo-3" in recovery.run(
            save, status=1
        )
        assert "warning" not in recovery.rescue(rescue)
        assert survivor.running
        survivor.stop()
        recovery.restore("left.db")
        assert recovery.count_lost(writer) == 0


@on_main_versions
def test_restore_a_snapshot(etcd, tmp_path):
    """The build says how to save the writes since the snapshot."""
    [build_command] = list_commands("Restore a snapshot")
    with open_recovery(etcd, tmp_path, format_spec(1)) as recovery:
        with recovery.cluster.written_to() as writer:
            recovery.wait_for_writes()
        recovery.run("imagegen snapshot save cluster.yaml demo.db")
        recovery.cluster.etcdctl("put", "key", "after the snapshot")
        assert "old-cluster-running" in list_kinds(recovery.run(build_command, status=1))
        recovery.cluster["demo-1"].stop()
        [rescue] = re.findall(r"`(imagegen snapshot rescue .*)`", recovery.run(build_command))
        recovery.rescue(rescue.replace("FILE", "later.db"))
        assert b"after the snapshot" in (tmp_path / "later.db").read_bytes()
        recovery.boot_new_machines("demo.db")
        assert recovery.count_lost(writer) == 0


@on_main_versions
def test_former_members_return(etcd, tmp_path):
    """Two of three machines return after the cluster was rebuilt from the third."""
    [save] = list_commands("Former members return")
    with open_recovery(etcd, tmp_path) as recovery:
        old = recovery.cluster.members[:2]
        for machine in old:
            machine.kill()
        recovery.run("imagegen snapshot save cluster.yaml left.db --from demo-3")
        recovery.cluster["demo-3"].stop()
        recovery.write_spec(format_spec(3))
        recovery.restore("left.db")
        new, recovery.cluster.members = recovery.cluster.members, old
        old[0].start()
        assert "snapshot rescue SPEC FILE --from demo-1" in recovery.find_hint("second-cluster")
        old[1].start()
        with recovery.cluster.written_to() as writer:
            recovery.wait_for_writes()
        assert save.split()[-1] in recovery.find_hint("second-cluster", "snapshot save")
        recovery.run("imagegen status cluster.yaml", status=1)
        recovery.run(save)
        for machine in old:
            machine.stop()
        recovery.cluster.members = new
        recovery.wait_until_healthy()
        assert recovery.count_lost(writer, "second.db") == 0


@on_main_versions
def test_the_cluster_was_renamed(etcd, tmp_path):
    [check] = list_commands("The cluster was renamed")
    with open_recovery(etcd, tmp_path, format_spec(1)) as recovery, recovery.cluster.written_to():
        recovery.write_spec(format_spec(1).replace("cluster: demo", "cluster: renamed"))
        for command in check, "imagegen build cluster.yaml":
            assert "`cluster: demo`" in recovery.run(command, status=1)
        assert "store-missing" in list_kinds(recovery.run(f"{check} --pki elsewhere", status=1))
        recovery.write_spec(format_spec(1))
        recovery.run(check)


@on_main_versions
@pytest.mark.parametrize("prefix", ["10.240.0.2", "10.250.0.1"], ids=["same", "other"])
def test_new_addresses(etcd, prefix, tmp_path):
    """The machines already have their new addresses, and keep the old ones in addition."""
    rescue, build_command = list_commands("New addresses")
    with open_recovery(etcd, tmp_path) as recovery:
        with recovery.cluster.written_to() as writer:
            recovery.wait_for_writes()
            for number, machine in enumerate(recovery.cluster.members, 1):
                addresses = f"{prefix}{number}", machine.addresses[0]
                machine.ip("address flush dev eth0")
                machine.ip(*(f"address add {address}/24 dev eth0" for address in addresses))
            for machine in recovery.cluster.members:
                machine.kill()
        for machine in recovery.cluster.members:
            machine.start()
        recovery.write_spec(format_spec(prefix=prefix))
        for command in "status cluster.yaml", "member replace cluster.yaml demo-1 --reissue":
            output = recovery.run(f"imagegen {command}", status=1)
            assert '"New addresses" in `imagegen docs recovery`' in output
            assert "member replace" not in output
        for machine in recovery.cluster.members:
            machine.stop()
        newest = recovery.rescue_all(rescue)
        recovery.run(build_command.replace("demo-1.db", newest))
        recovery.boot_new_machines(newest)
        assert all(prefix in machine.client_url for machine in recovery.cluster.members)
        assert recovery.count_lost(writer) == 0


@on_main_versions
def test_move_one_member(etcd, tmp_path):
    [replace] = list_commands("Move one member")
    with open_recovery(etcd, tmp_path) as recovery, recovery.cluster.written_to():
        recovery.cluster["demo-1"].stop()
        recovery.write_spec(format_spec().replace("10.240.0.11", "10.240.0.21"))
        assert '"Move one member" in `imagegen docs recovery`' in recovery.find_hint("not-listed")
        recovery.replace(replace, "demo-1")
        assert "10.240.0.21" in recovery.cluster["demo-1"].client_url
        recovery.wait_until_healthy()


@on_main_versions
def test_the_store_is_lost(etcd, tmp_path):
    """Its only backup is older than a CA rotation."""
    with open_recovery(etcd, tmp_path, format_spec(1)) as recovery:
        recovery.run("imagegen store backup stores.tgz")
        cluster = recovery.cluster
        cluster.imagegen(*ROTATE, "--client")
        for _ in range(3):
            cluster.run_scripts("rotate-ca")
            cluster.imagegen(*ROTATE, "--next")
        recovery.run("imagegen build cluster.yaml --force")
        shutil.rmtree(tmp_path / "pki")
        recovery.run("imagegen store restore stores.tgz")
        output = recovery.run("imagegen status cluster.yaml", status=1)
        assert "wrong-store" in list_kinds(output, about="pki/demo")
        rescue, move_output, build_command = list_shell_lines(read_named_section(output))
        assert "FORCE" not in output
        (tmp_path / "pki").rename(tmp_path / "pki.old")
        with recovery.cluster.written_to() as writer:
            recovery.wait_for_writes()
            recovery.cluster["demo-1"].stop()
        recovery.rescue(rescue)
        recovery.run(move_output)
        recovery.run(build_command)
        recovery.boot_new_machines("demo.db")
        assert recovery.count_lost(writer) == 0


@on_main_versions
def test_data_is_older_than_before(etcd, tmp_path):
    [accept] = list_commands("Data is older than before")
    with open_recovery(etcd, tmp_path, format_spec(1)) as recovery:
        back_up(recovery.cluster["demo-1"], tmp_path / "demo-1")
        recovery.cluster.etcdctl("put", "key", "value")
        recovery.wait_until_healthy()
        recovery.restore_backups()
        recovery.cluster["demo-1"].start()
        hint = recovery.find_hint("data-lost")
        assert hint.index("snapshot save") < hint.index("--new-cluster")
        recovery.run(accept)


@on_main_versions
@pytest.mark.parametrize("way", ["restore", "replace"])
def test_members_with_different_data(etcd, way, tmp_path):
    """The newest backup starts last. With etcd 3.6 and newer, the others then keep restarting."""
    rescue, *_ = list_commands("Members with different data")
    with open_recovery(etcd, tmp_path) as recovery, ExitStack() as running:
        *older, newest = recovery.cluster.members
        for machine in older:
            back_up(machine, tmp_path / machine.name)
        with recovery.cluster.written_to() as writer:
            recovery.wait_for_writes(30)
        back_up(newest, tmp_path / newest.name)
        recovery.restore_backups()
        for machine in older:
            running.enter_context(machine.kept_running())
        urls = ",".join(machine.client_url for machine in older)
        has_quorum = partial(recovery.cluster.try_etcdctl, "endpoint", "health", ENDPOINTS=urls)
        eventually(lambda: has_quorum().returncode == 0, "a quorum", seconds=300)
        newest.start()
        hint = recovery.find_hint("", "member replace")
        assert "stop etcd" in hint.lower()
        if way == "replace":  # only the page has the other way
            text = hint.replace("SPEC", "cluster.yaml").replace("FILE", "newest.db")
            # While the others are down between two crashes, the hint goes on to lost disks.
            rescue, replace, *_ = re.findall(
                r"imagegen (?:snapshot|member) [^`(]*", text.replace("NAME", newest.name)
            )
        newest.stop()
        recovery.rescue(rescue)
        if way == "restore":
            running.close()
            recovery.restore("newest.db")
            assert recovery.count_lost(writer) == 0
        else:
            eventually(lambda: has_quorum().returncode == 0, "a quorum", seconds=300)
            recovery.replace(f"{replace} --wait 15m", newest.name)
            recovery.wait_until_healthy()
            assert recovery.count_lost(writer, "newest.db") == 0


def test_only_your_cas_are_left(tmp_path):
    """A client with its old certificate writes all the time."""
    imports = {}
    for name, role in (("ca", "client-ca"), ("peer_ca", "peer-ca")):
        ca = create_authority(
            role, cluster="own", algorithm="ecdsa-p256", days=3650, now=datetime.now(UTC)
        )
        (tmp_path / f"{name}.pem").write_text(ca.certificate_pem)
        (tmp_path / f"{name}.key").touch(0o600)
        (tmp_path / f"{name}.key").write_text(ca.key_pem)
        imports[name] = {"certificate": f"{name}.pem", "key": f"{name}.key"}
    spec = spec_with(real_archive(tmp_path, "3.7")[0]) + f"pki: {{imports: {imports}}}\n"
    with booted(spec, "3.7", tmp_path, tmp_path) as cluster:
        site, members = Rollouts(cluster, tmp_path), cluster.etcdctl("member", "list")
        cluster.client = shutil.copytree(cluster.client, tmp_path / "old-client")
        for folder in ("pki", "out"):
            shutil.rmtree(tmp_path / folder)
        with cluster.written_to() as writer:
            hint = cluster.imagegen("status", "cluster.yaml", status=1)
            commands = re.findall(r"(?m)^  (imagegen .*)", hint)
            assert commands == list_commands("Only your CAs are left")
            first, *over_ssh = (command.removesuffix("--ssh").split()[1:] for command in commands)
            cluster.imagegen(*first)
            for arguments in over_ssh:
                site.run(*arguments)
        assert not writer.writes().failed
        assert cluster.etcdctl("member", "list") == members
        cluster.imagegen("status", "cluster.yaml")
        cluster.imagegen("build", "cluster.yaml", "--force")
