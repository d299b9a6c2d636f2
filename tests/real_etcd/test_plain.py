"""Look after members without the first-boot program (`first_boot: plain`)."""

from functools import cache, partial
from pathlib import Path

import pytest

from tests.harness.namespaces.cluster import booted
from tests.harness.namespaces.packages import offer, package
from tests.harness.namespaces.systemd import Plain, PlainPackaged
from tests.harness.versions import NEWEST_3_5
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import not_prose
from tests.helpers.releases import real_archive
from tests.real_etcd.specs import spec_of_debian, spec_with
from tests.real_etcd.upgrade import Upgrades

pytestmark = pytest.mark.etcd


def list_names(folder: Path) -> set[str]:
    return {file.name for file in folder.iterdir()}


def test_day_2_needs_no_program_on_the_members(tmp_path: Path) -> None:
    """Change a setting, renew certificates, upgrade etcd and replace a member.

    Afterwards, imagegen's folders on a member have only marks and the two shell scripts.
    """
    served = tmp_path / "served"
    served.mkdir()
    releases = cache(partial(real_archive, served))
    old, new = (
        f"{spec_with(releases(etcd)[0])}first_boot: plain\n" for etcd in (NEWEST_3_5, "3.6")
    )
    with booted(old, NEWEST_3_5, tmp_path, served, Plain) as cluster:
        upgrades = Upgrades(cluster, releases)
        upgrades.wait_until_at("3.5")
        (tmp_path / "cluster.yaml").write_text(f"{old}etcd: {{quota: 4GiB}}\n")
        assert cluster.try_imagegen("apply", "cluster.yaml").returncode == 0
        for member in upgrades.members:
            done = member.run("sh", str(tmp_path / "out/small/apply" / member.name / "apply.sh"))
            assert "healthy" in list_kinds(done.stdout), done.stdout + done.stderr
            settings = (member.folder / "etc/default/etcd").read_text()
            assert f"ETCD_QUOTA_BACKEND_BYTES={4 << 30}\n" in settings
        assert cluster.try_imagegen("certs", "renew", "cluster.yaml").returncode == 0
        for member in upgrades.members:
            done = member.run("sh", str(tmp_path / "out/small/renew" / member.name / "apply.sh"))
            assert ": done" in done.stdout, done.stdout + done.stderr

        plan = upgrades.plan_for(f"{new}etcd: {{quota: 4GiB}}\n")
        for member in upgrades.in_order(plan):
            upgrades.apply(member)
        assert upgrades.versions() == [releases("3.6")[1]] * 3

        lost = upgrades.members[-1]
        lost.cut_power()
        replace = ("member", "replace", "cluster.yaml", lost.name)
        done = cluster.try_imagegen(*replace)
        assert done.returncode == 0, done.stderr
        cluster.new_machine(lost.name).start()
        done = cluster.try_imagegen(*replace, "--wait", "1m")
        assert done.returncode == 0, done.stdout + done.stderr
        cluster.wait_until_healthy()
        for member in upgrades.members:
            assert list_names(member.folder / "etc/imagegen") <= {"own-unit", "seed", "stamp"}
            marks = list_names(member.folder / "var/lib/imagegen")
            assert {mark.partition("-")[0] for mark in marks} == {"finished", "ran", "served"}
            scripts = list_names(member.folder / "usr/local/lib/imagegen")
            assert scripts - {"uninstall.sh"} == {"seed.sh"}, member.name


def test_debians_package_starts_etcd_only_with_its_key(tmp_path: Path) -> None:
    """Form the expected cluster, although the package starts etcd while it is installed."""
    served = tmp_path / "served"
    served.mkdir()
    offer(served, package("3.4"), package("3.4", "etcd-client"))
    spec = f"{spec_of_debian(12)}first_boot: plain\n"
    with booted(spec, "3.4", tmp_path, served, PlainPackaged) as cluster:
        listed = cluster.etcdctl("member", "list").splitlines()
        expected = {f"{member.member_id:x}" for member in cluster.members}
        assert {line.partition(",")[0] for line in listed} == expected
        for member in cluster.members:
            assert not_prose("condition check") in member.run("journalctl", "--unit=etcd").stdout
