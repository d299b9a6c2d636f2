"""Play each section of docs/recovery.md as it is written, and count the lost writes."""

from __future__ import annotations

import re
import shutil
import sys
from contextlib import ExitStack
from functools import partial

import pytest
import yaml

from imagegen.documents import guest
from imagegen.output.snapshot import read_snapshot
from tests.fixtures.older import FIXTURES
from tests.fixtures.older import VERSIONS as RELEASES

from .booted import Booted, booted
from .lab import Lab, build, eventually, require_lab
from .recovery import (
    SECTIONS,
    Site,
    format_spec,
    list_commands,
    read_old_settings,
    site_of,
)
from .sshd import Ssh
from .test_data import back_up
from .test_membership import cluster_of, write_spec
from .test_renewal import Cluster
from .test_upgrade import real_archive, spec_with
from .versions import DAILY, spec_for

pytestmark = pytest.mark.etcd

#: For procedures that do not depend on the version of etcd.
daily = pytest.mark.parametrize("etcd", DAILY)


def test_every_section_has_a_test():
    names = {f"test_{title.lower().replace(' ', '_')}" for title in SECTIONS}
    assert names <= globals().keys()


@daily
def test_one_machine_is_lost(etcd, tmp_path):
    [replace] = list_commands("One machine is lost")
    with site_of(etcd, tmp_path) as site, site.lab.written_to():
        site["demo-2"].kill()
        output = site.replace(replace, "demo-2")
        assert output.index("snapshot rescue SPEC FILE --from demo-2") < output.index("removed")
        site.wait_until_healthy()


@daily
def test_no_quorum(etcd, tmp_path):
    """A new cluster starts without its third machine. Later, two machines lose power."""
    [without] = list_commands("No quorum", prompt="member#")
    require_lab(etcd)
    built = build(spec_for(etcd, format_spec()), tmp_path)
    with ExitStack() as closing:
        site = Site(
            Lab(built, etcd, tmp_path / "lab", closing, ("usr/local", "run")), tmp_path, etcd
        )
        *waiting, last = site.lab.members
        checks = [machine.start_check() for machine in waiting]
        for check in checks:
            closing.callback(check.kill)
        for machine, check in zip(waiting, checks, strict=True):
            confirm = partial(machine.run, sys.executable, *without.split())
            eventually(lambda confirm=confirm: confirm().returncode == 0, "the check is waiting")
            assert check.wait(300) == 0
            machine.start()
        last.boot()
        site.lab.wait_until_healthy()
        with site.lab.written_to():
            site.wait_for_writes()
            for machine in waiting:
                machine.kill()
            assert "Start the members that are down" in site.find_hint("quorum")
            for machine in waiting:
                machine.start()
            site.wait_until_healthy()


def test_a_voter_without_a_machine(etcd, tmp_path):
    """A second voter was added without imagegen, so there is no quorum before it starts."""
    with cluster_of("a", etcd, tmp_path) as lab:
        site = Site(lab, tmp_path, etcd)
        lab.etcdctl("put", "key", "value")
        write_spec(tmp_path, "ab", etcd)
        lab.etcdctl("member", "add", "b", "--peer-urls=https://192.0.2.12:2380")
        assert site.find_hint("no-quorum").endswith(": imagegen member add SPEC b")
        site.run("imagegen member add cluster.yaml b")
        lab.new_machine("b").boot()
        lab.wait_until_healthy()
        assert lab.etcdctl("get", "key", "--print-value-only") == "value"
        site.run("imagegen member add cluster.yaml b")
        site.run("imagegen status cluster.yaml")


class WithOwnTemporaryFiles(Booted):
    OWN = (*Booted.OWN, "var/tmp")


def test_save_the_data_on_a_disk(tmp_path):
    """With systemd, etcd's own user and SSH. No file is left on the member."""
    [rescue] = list_commands("Save the data on a disk")
    archive, _ = real_archive(tmp_path, "3.6")
    install = yaml.safe_load(spec_with(archive))["install"]
    spec = format_spec(3, prefix="192.0.2.1") + yaml.safe_dump({"install": install})
    with booted(spec, "3.6", tmp_path, tmp_path, WithOwnTemporaryFiles) as lab:
        [machine] = lab.members
        (machine.folder / "var/tmp").chmod(0o1777)
        lab.etcdctl("put", "key", "only on this disk")
        machine.stop()
        ssh = Ssh(lab, tmp_path / "ssh")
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
    with cluster_of("a", etcd, tmp_path) as lab:
        site, [machine] = Site(lab, tmp_path, etcd), lab.members
        lab.etcdctl("put", "key", "only on this disk")
        machine.stop()
        for release in RELEASES:
            settings = read_old_settings(FIXTURES / release / "lab/output/older/members/a")
            (machine.folder / guest.ETCD_DEFAULTS.lstrip("/")).write_text(settings)
            assert site.rescue(rescue).endswith("with revision 2\n")
            (tmp_path / "saved.db").unlink()
        shutil.rmtree(site.get_data("a") / "member/wal")
        assert "may lack the last writes" in site.rescue(rescue)
        assert b"only on this disk" in (tmp_path / "saved.db").read_bytes()


def test_one_survivor(etcd, tmp_path):
    """All machines lose power, and one returns. Its last writes are only in its WAL."""
    save, rescue = list_commands("One survivor")
    with site_of(etcd, tmp_path) as site:
        survivor, database = site["demo-3"], site.get_data("demo-3") / "member/snap/db"
        with site.lab.written_to() as writer:
            site.wait_for_writes()
            back_up(survivor, tmp_path / "earlier")
            site.wait_for_writes()
            # Without the first member, the survivor has to acknowledge every further write.
            site["demo-1"].kill()
            site.wait_for_writes()
            for machine in reversed(site.lab.members):
                machine.kill()
        shutil.copy(next((tmp_path / "earlier").rglob("db")), database)
        survivor.start()
        assert "imagegen snapshot rescue SPEC FILE" in site.find_hint("quorum", "One survivor")
        assert "imagegen snapshot rescue SPEC FILE --from demo-3" in site.run(save, status=1)
        assert "warning" not in site.rescue(rescue)
        assert survivor.running
        survivor.stop()
        site.restore("left.db")
        assert site.count_lost(writer) == 0


@daily
def test_restore_a_snapshot(etcd, tmp_path):
    """The build says how to save the writes since the snapshot."""
    [build_command] = list_commands("Restore a snapshot")
    with site_of(etcd, tmp_path, format_spec(1)) as site:
        with site.lab.written_to() as writer:
            site.wait_for_writes()
        site.run("imagegen snapshot save cluster.yaml demo.db")
        site.lab.etcdctl("put", "key", "after the snapshot")
        assert "Keep their disks" in site.run(build_command, status=1)
        site["demo-1"].stop()
        [rescue] = re.findall(r"`(imagegen snapshot rescue .*)`", site.run(build_command))
        site.rescue(rescue.replace("SPEC FILE", "cluster.yaml later.db"))
        assert b"after the snapshot" in (tmp_path / "later.db").read_bytes()
        site.boot_new_machines("demo.db")
        assert site.count_lost(writer) == 0


@daily
def test_former_members_return(etcd, tmp_path):
    """Two of three machines return after the cluster was rebuilt from the third."""
    [save] = list_commands("Former members return")
    with site_of(etcd, tmp_path) as site:
        old = site.lab.members[:2]
        for machine in old:
            machine.kill()
        site.run("imagegen snapshot save cluster.yaml left.db --from demo-3")
        site["demo-3"].stop()
        site.write_spec(format_spec(3))
        site.restore("left.db")
        new, site.lab.members = site.lab.members, old
        old[0].start()
        assert "snapshot rescue SPEC FILE --from demo-1" in site.find_hint("second-cluster")
        old[1].start()
        with site.lab.written_to() as writer:
            site.wait_for_writes()
        assert save.split()[-1] in site.find_hint("second-cluster", "snapshot save")
        site.run("imagegen status cluster.yaml", status=1)
        site.run(save)
        for machine in old:
            machine.stop()
        site.lab.members = new
        site.wait_until_healthy()
        assert site.count_lost(writer, "second.db") == 0


@daily
def test_the_cluster_was_renamed(etcd, tmp_path):
    [check] = list_commands("The cluster was renamed")
    with site_of(etcd, tmp_path, format_spec(1)) as site, site.lab.written_to():
        site.write_spec(format_spec(1).replace("cluster: demo", "cluster: renamed"))
        for command in check, "imagegen build cluster.yaml":
            assert "Restore `cluster: demo` in the spec" in site.run(command, status=1)
        assert "etcd is running on demo-1" in site.run(f"{check} --pki elsewhere", status=1)
        site.write_spec(format_spec(1))
        site.run(check)


@daily
@pytest.mark.parametrize("prefix", ["10.240.0.2", "10.250.0.1"], ids=["same", "other"])
def test_new_addresses(etcd, prefix, tmp_path):
    """The machines already have their new addresses, and keep the old ones in addition."""
    rescue, build_command = list_commands("New addresses")
    with site_of(etcd, tmp_path) as site:
        with site.lab.written_to() as writer:
            site.wait_for_writes()
            for number, machine in enumerate(site.lab.members, 1):
                addresses = f"{prefix}{number}", machine.addresses[0]
                machine.ip("address flush dev eth0")
                machine.ip(*(f"address add {address}/24 dev eth0" for address in addresses))
            for machine in site.lab.members:
                machine.kill()
        for machine in site.lab.members:
            machine.start()
        site.write_spec(format_spec(prefix=prefix))
        for command in "status cluster.yaml", "member replace cluster.yaml demo-1 --reissue":
            output = site.run(f"imagegen {command}", status=1)
            assert '"New addresses" in `imagegen docs recovery`' in output
            assert "member replace" not in output
        for machine in site.lab.members:
            machine.stop()
        newest = site.rescue_all(rescue)
        site.run(build_command.replace("demo-1.db", newest))
        site.boot_new_machines(newest)
        assert all(prefix in machine.client_url for machine in site.lab.members)
        assert site.count_lost(writer) == 0


@daily
def test_move_one_member(etcd, tmp_path):
    [replace] = list_commands("Move one member")
    with site_of(etcd, tmp_path) as site, site.lab.written_to():
        site["demo-1"].stop()
        site.write_spec(format_spec().replace("10.240.0.11", "10.240.0.21"))
        assert '"Move one member" in `imagegen docs recovery`' in site.find_hint("not-listed")
        site.replace(replace, "demo-1")
        assert "10.240.0.21" in site["demo-1"].client_url
        site.wait_until_healthy()


@daily
def test_the_store_is_lost(etcd, tmp_path):
    """Its only backup is older than a CA rotation."""
    rescue, move_output, build_command = list_commands("The store is lost")
    with site_of(etcd, tmp_path, format_spec(1)) as site:
        site.run("imagegen store backup stores.tgz")
        cluster = Cluster(tmp_path, site.lab)
        cluster.rotate("--client")
        for _ in range(3):
            cluster.apply_all("rotate-ca")
            cluster.rotate("--next")
        site.run("imagegen build cluster.yaml --force")
        shutil.rmtree(tmp_path / "pki")
        site.run("imagegen store restore stores.tgz")
        output = site.run("imagegen status cluster.yaml", status=1)
        assert "error[wrong-store]: pki/demo: is older than the cluster" in output
        assert '"The store is lost" in `imagegen docs recovery`' in output
        assert "FORCE" not in output
        (tmp_path / "pki").rename(tmp_path / "pki.old")
        with site.lab.written_to() as writer:
            site.wait_for_writes()
            site["demo-1"].stop()
        site.rescue(rescue)
        site.run(move_output)
        site.run(build_command)
        site.boot_new_machines("demo.db")
        assert site.count_lost(writer) == 0


@daily
def test_data_is_older_than_before(etcd, tmp_path):
    [accept] = list_commands("Data is older than before")
    with site_of(etcd, tmp_path, format_spec(1)) as site:
        back_up(site["demo-1"], tmp_path / "demo-1")
        site.lab.etcdctl("put", "key", "value")
        site.wait_until_healthy()
        site.restore_backups()
        site["demo-1"].start()
        hint = site.find_hint("data-lost")
        assert hint.index("snapshot save") < hint.index("--new-cluster")
        site.run(accept)


@daily
@pytest.mark.parametrize("way", ["restore", "replace"])
def test_members_with_different_data(etcd, way, tmp_path):
    """The newest backup starts last. With etcd 3.6 and newer, the others then keep restarting."""
    rescue, replace = list_commands("Members with different data")
    with site_of(etcd, tmp_path) as site, ExitStack() as running:
        *older, newest = site.lab.members
        for machine in older:
            back_up(machine, tmp_path / machine.name)
        with site.lab.written_to() as writer:
            site.wait_for_writes(30)
        back_up(newest, tmp_path / newest.name)
        site.restore_backups()
        for machine in older:
            running.enter_context(machine.kept_running())
        urls = ",".join(machine.client_url for machine in older)
        has_quorum = partial(site.lab.try_etcdctl, "endpoint", "health", ENDPOINTS=urls)
        eventually(lambda: has_quorum().returncode == 0, "a quorum", seconds=300)
        newest.start()
        hint = site.find_hint("", "member replace")
        assert hint.index("snapshot rescue SPEC FILE --from") < hint.index("member replace")
        newest.stop()
        site.rescue(rescue)
        if way == "restore":
            running.close()
            site.restore("newest.db")
            assert site.count_lost(writer) == 0
        else:
            eventually(lambda: has_quorum().returncode == 0, "a quorum", seconds=300)
            site.replace(replace, newest.name)
            site.wait_until_healthy()
            assert site.count_lost(writer, "newest.db") == 0
