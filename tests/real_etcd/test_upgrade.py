"""Upgrade etcd on a running cluster, on machines with real systemd."""

import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from imagegen.documents import guest
from imagegen.etcd.versions import Version
from imagegen.session.pinned_files import pin_file
from tests.docs.pages import read_section
from tests.harness.namespaces.cluster import booted
from tests.harness.namespaces.packages import offer, package, repacked
from tests.harness.namespaces.systemd import Booted, Packaged
from tests.harness.versions import VERSIONS
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import not_prose
from tests.helpers.releases import upstream
from tests.real_etcd.specs import spec_of_debian, spec_with
from tests.real_etcd.upgrade import Releases, Upgrades

pytestmark = pytest.mark.etcd


#: Each is an upgrade from the version before it: a patch release, and a new minor version.
new_etcd = pytest.mark.parametrize("etcd", [upstream("3.5"), "3.7"])


def before(etcd: str) -> str:
    return VERSIONS[VERSIONS.index(etcd) - 1]


@contextmanager
def running(folder: Path, releases: Releases, etcd: str) -> Iterator[Upgrades]:
    archive, _ = releases(etcd)
    with booted(spec_with(archive), etcd, folder, archive.parent) as cluster:
        yield Upgrades(cluster, releases)


@contextmanager
def packaged(folder: Path, releases: Releases) -> Iterator[Upgrades]:
    """Form a cluster with Debian 12's package."""
    served = releases("3.5.35")[0].parent
    offer(served, package("3.4"), package("3.4", "etcd-client"))
    with booted(spec_of_debian(12), "3.4", folder, served, Packaged) as cluster:
        upgrades = Upgrades(cluster, releases)
        upgrades.wait_until_at("3.4")
        yield upgrades


@new_etcd
def test_member_by_member_and_back(etcd, releases, tmp_path):
    """Upgrade and revert without losing a write; after the last member, revert only a patch."""
    old, new = releases(before(etcd))[1], releases(etcd)[1]
    old_minor, new_minor = Version.parse(old).branch, Version.parse(new).branch
    with running(tmp_path, releases, before(etcd)) as upgrades:
        upgrades.wait_until_at(old_minor)
        plan = upgrades.plan(etcd, "--dry-run")
        assert (plan["wanted"], plan["cluster_version"]) == (new, old_minor)
        assert not (upgrades.folder / "out/small/upgrade").exists()
        plan = upgrades.plan(etcd)
        first, second, third = upgrades.in_order(plan)
        assert plan["leader"] == third.name
        assert plan["running"][third.name] == old
        # A setting that has another name in 3.7.
        renamed = "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK"
        with (second.folder / guest.ETCD_DEFAULTS.lstrip("/")).open("a") as file:
            file.write(f"{renamed}=true\n")

        with upgrades.cluster.written_to():
            # An unreadable WAL causes a snapshot too, if the minor version changes.
            line = "last = find_last_snapshot(config)\n"
            with upgrades.changed_script(first, line, "raise LookupError\n"):
                output = upgrades.apply(first)
            assert ("wal-unchecked" in list_kinds(output)) is (old_minor != new_minor)
            assert ("wal-compacted" in list_kinds(output)) is (old_minor != new_minor)
            assert sorted(upgrades.versions()) == sorted([new, old, old])
            leftover = first.folder / guest.KEPT_DEFAULTS.lstrip("/")
            leftover.touch()  # left by an apply.sh that was killed
            upgrades.apply(first, "back")
            assert not leftover.exists()
            assert upgrades.versions() == [old, old, old]
            for member in (first, second, third):
                output = upgrades.apply(member)
                assert "healthy" in list_kinds(output)
                assert (renamed in output) is (member is second and new_minor == "3.7")
        assert upgrades.versions() == [new] * 3
        assert not (first.folder / "var/lib/imagegen/upgrade").exists()
        assert "unchanged" in list_kinds(upgrades.apply(first))

        upgrades.wait_until_at(new_minor)
        if old_minor == new_minor:
            upgrades.apply(first, "back")
            assert sorted(upgrades.versions()) == sorted([old, new, new])
        else:
            assert "cluster-version" in list_kinds(upgrades.apply(first, "back", status=1))
            assert upgrades.versions() == [new] * 3
            assert "cluster-version" in list_kinds(upgrades.refuse_plan(before(etcd)))
            second.stop()
            third.stop()  # also without a quorum
            assert "cluster-version" in list_kinds(upgrades.apply(first, "back", status=1))


def test_a_wrong_archive_changes_nothing(releases, tmp_path):
    """Keep the running release if the web server has a wrong archive."""
    with running(tmp_path, releases, "3.5.35") as upgrades:
        archive, new = releases("3.6")
        upgrades.plan("3.6")
        first, _, third = upgrades.members
        script, digest = upgrades.script(first.name), pin_file(archive).sha256
        script.write_text(script.read_text().replace(digest, digest[::-1]))
        assert "has SHA-256" in upgrades.apply(first, status=1)
        assert not (first.folder / "opt/etcd" / new).exists()
        assert_untouched(first, "3.5.35")

        third.stop()
        upgrades.refuse_plan("3.6")
        output = upgrades.apply(first, status=1)
        assert "quorum-at-risk" in list_kinds(output)
        assert_untouched(first, "3.5.35")


def assert_untouched(member: Booted, release: str) -> None:
    """Check that a member runs its old release, now and after its next start."""
    assert member.ask("/version")["etcdserver"] == release
    assert (member.folder / "opt/etcd/current").readlink() == Path(release)
    assert not member.saves_at_once


#: The error of a release that cannot read an unprepared WAL.
ENDS = {"3.6": "detected disallowed v2 WAL"}


def test_from_the_oldest_to_the_newest_release(releases, tmp_path):
    """Upgrade from 3.4 to 3.7 under load, with authentication: no write, name or ID is lost.

    One member's WAL is not prepared at first: the new release exits, and the member returns by
    itself. Another member's script is killed after each step, and continues.
    """
    with running(tmp_path, releases, "3.4") as upgrades:
        identities, pioneer = upgrades.identities(), None
        for user in ("root", "client"):
            upgrades.cluster.etcdctl("user", "add", user, "--no-password")
            upgrades.cluster.etcdctl("user", "grant-role", user, "root")
        upgrades.cluster.etcdctl("auth", "enable")
        upgrades.members[0].ask("/health")  # etcd 3.4 writes this request into the WAL
        with upgrades.cluster.written_to():
            for etcd in ("3.5.35", "3.6", "3.7"):
                members = upgrades.in_order(upgrades.plan(etcd))
                first, second, third = sorted(members, key=lambda member: member is not pioneer)
                if etcd in ENDS:
                    refused_without_a_snapshot(upgrades, first, ENDS[etcd])
                # etcd 3.7.4 reads everything that 3.6 reads.
                assert ("wal-compacted" in list_kinds(upgrades.apply(first))) is (etcd != "3.7")
                assert len(upgrades.apply_killed(second)) >= 2
                if etcd == "3.5.35":  # by chance, the others' WAL may be readable for 3.6
                    upgrades.apply_ended(third, lambda one: one.saves_at_once, "it saves at once")
                    assert not third.saves_at_once
                upgrades.apply(third)
                assert upgrades.versions() == [releases(etcd)[1]] * 3
                assert upgrades.identities() == identities
                assert not any(member.saves_at_once for member in upgrades.members)
                pioneer = first


def test_without_a_write(releases, tmp_path):
    """Upgrade a cluster without any write from 3.4 to 3.6, and keep all members."""
    with running(tmp_path, releases, "3.4") as upgrades:
        identities = upgrades.identities()
        for etcd in ("3.5.35", "3.6"):
            for member in upgrades.in_order(upgrades.plan(etcd)):
                upgrades.apply(member)
        assert upgrades.versions() == [releases("3.6")[1]] * 3
        assert upgrades.identities() == identities


@pytest.mark.parametrize("is_marked", [False, True])
def test_members_marked_as_removed(releases, tmp_path, is_marked):
    """Replace the members that 3.6 would reject, with the commands in the script's hint.

    If 3.6 has already rejected them, the member with 3.6 returns to 3.5, and they can start again.
    Only the member with the lowest ID is never marked, because it is the first one in the log.
    """
    with running(tmp_path, releases, "3.4") as upgrades:
        for member in upgrades.in_order(upgrades.plan("3.5.35")):
            with upgrades.changed_script(member, "prepare_wal(etcd, running, release)\n", "pass\n"):
                upgrades.apply(member)
        upgrades.plan("3.6")
        lowest, *marked = sorted(upgrades.members, key=lambda member: member.member_id)
        first = marked[0] if is_marked else lowest
        rejected = [member for member in marked if member is not first]
        with upgrades.changed_script(first, "find_marked_members(etcd.config)", "{}"):
            upgrades.apply_ended(
                first, lambda _: not any(member.etcd for member in rejected), "3.6 rejects them"
            )
        with subprocess.Popen(first.inside("sh", upgrades.script(first.name), "back")) as back:
            eventually(lambda: "/opt/etcd/3.5.35/etcd" in first.etcd, "it goes back")
            for member in rejected:
                member.start()
        assert back.returncode == 0
        upgrades.cluster.wait_until_healthy()
        output = upgrades.apply(first, status=1)
        assert_untouched(first, "3.5.35")
        upgrades.plan("3.5.35")  # for the new machines
        named = re.findall(r"imagegen member replace SPEC (\S+) --id (\w+)", output)
        assert {name for name, _ in named} == {member.name for member in marked}
        for name, number in named:
            replaced(upgrades, name, "--id", number)
        for member in upgrades.in_order(upgrades.plan("3.6")):
            upgrades.apply(member)
        assert upgrades.versions() == [releases("3.6")[1]] * 3


def test_after_all_members_were_replaced(releases, tmp_path):
    """Keep name, ID and vote of replaced members in every later minor version.

    etcd 3.5.1 to 3.5.19 does not store a promotion where 3.6 expects it (etcd#19557, #20793).
    """
    with running(tmp_path, releases, "3.5") as upgrades:
        upgrades.wait_until_at("3.5")
        with upgrades.cluster.written_to():
            for name in [member.name for member in upgrades.members]:
                replaced(upgrades, name)
            identities = upgrades.identities()
            for etcd in ("3.5.35", "3.6", "3.7"):
                for member in upgrades.in_order(upgrades.plan(etcd)):
                    upgrades.apply(member)
                assert upgrades.versions() == [releases(etcd)[1]] * 3
                assert upgrades.identities() == identities
                assert "isLearner" not in upgrades.cluster.etcdctl("member", "list", "-w", "json")


def replaced(upgrades: Upgrades, name: str, *options: str) -> None:
    """Replace a lost member, or the member with a given ID, with a new machine."""
    [old] = [member for member in upgrades.members if member.name == name]
    if not options:
        old.cut_power()
    replace = ("member", "replace", "cluster.yaml", name, *options)
    done = upgrades.cluster.try_imagegen(*replace)
    assert done.returncode == 0, done.stderr
    upgrades.cluster.new_machine(name).start()
    done = upgrades.cluster.try_imagegen(*replace, "--wait", "2m")
    assert done.returncode == 0, done.stderr
    upgrades.cluster.wait_until_healthy()


def test_from_the_distributions_package(releases, tmp_path):
    """Change from Debian 12's etcd 3.4 to an upstream release and back, under load."""
    with packaged(tmp_path, releases) as upgrades:
        identities = upgrades.identities()
        members = upgrades.in_order(upgrades.plan("3.5.35"))
        with upgrades.cluster.written_to():
            assert "package-copied" in list_kinds(upgrades.apply(members[0]))
            assert "healthy" in list_kinds(upgrades.apply(members[0], "back"))
            for member in members:
                upgrades.apply(member)
        assert upgrades.versions() == ["3.5.35"] * 3
        assert upgrades.identities() == identities


def test_from_package_to_package(releases, tmp_path):
    """Change from Debian 12's package to Debian 13's with apt, one member at a time, under load.

    An upgrade of all packages does not change etcd, and a package that does not start is reverted.
    """
    served = releases("3.5.35")[0].parent
    with packaged(tmp_path, releases) as upgrades:
        identities = upgrades.identities()
        new, client = package("3.5"), package("3.5", "etcd-client")
        broken = repacked(
            new, tmp_path, "3.5.16-5", "#!/bin/sh\necho it is broken\nsleep 1; exit 1\n"
        )
        offer(served, broken, client)
        first, *remaining = upgrades.members
        started = first.etcd
        for command in ("update", "dist-upgrade"):
            done = first.run("apt-get", "--assume-yes", command)
            assert done.returncode == 0, done.stdout + done.stderr
        assert not_prose("kept back") in done.stdout
        assert first.etcd == started

        plan = upgrades.plan_for(spec_of_debian(13))
        assert (plan["wanted"], plan["cluster_version"]) == ("3.5.16", "3.4")
        with upgrades.cluster.written_to():
            output = upgrades.apply(first, status=1)
            assert not_prose("it is broken") in output
            assert upgrades.versions() == ["3.4.23"] * 3
            offer(served, repacked(new, tmp_path, "3.5.16-6"), client)
            assert len(upgrades.apply_killed(remaining[0])) >= 3
            for member in (first, *remaining):
                assert upgrades.apply(member).endswith("done\n")
                assert member.etcd[1] == "/usr/bin/etcd"
                assert member.run("apt-mark", "showhold").stdout.split() == ["etcd-server"]
            assert "unchanged" in list_kinds(upgrades.apply(first))
        assert upgrades.versions() == ["3.5.16"] * 3
        assert upgrades.identities() == identities


def test_the_documented_steps_work(releases, tmp_path):
    """Run every command of the manual in its order, and change the spec as described."""
    archive, new = releases("3.6")
    # The page's example may be a newer patch release than the tests build.
    steps = read_section("by-hand", "Upgrade etcd") + read_section("stopped-changes", "Downgrade")
    page = re.sub(r"etcd-v3\.6\.\d+", f"etcd-v{new}", steps)
    commands = re.findall(r"^(first#|each#|\$) (\S+) (.*)$", page, re.MULTILINE)
    assert {program for _, program, _ in commands} == {"imagegen", "sh", "etcdctl"}
    with running(tmp_path, releases, "3.5.35") as upgrades:
        upgrades.wait_until_at("3.5")
        shutil.copy(archive, tmp_path)
        (tmp_path / "cluster.yaml").write_text(spec_with(archive))
        for where, program, rest in commands:
            if where == "$":
                call = (
                    upgrades.cluster.try_imagegen
                    if program == "imagegen"
                    else upgrades.cluster.try_etcdctl
                )
                done = call(*rest.split())
                assert done.returncode == 0, f"{program} {rest}: {done.stderr}"
            else:
                members = upgrades.in_order(upgrades.plan("3.6"))
                for member in members[: 1 if where == "first#" else None]:
                    assert "done" in upgrades.apply(member, *rest.split()[1:])
            if where == "each#":
                assert upgrades.versions() == [new] * 3
                upgrades.wait_until_at("3.6")
                upgrades.cluster.take_etcdctl("3.6")


def test_downgrade(releases, tmp_path):
    """Downgrade with the commands in the plan, one minor version at a time, under load."""
    with running(tmp_path, releases, "3.7") as upgrades:
        identities = upgrades.identities()
        upgrades.wait_until_at("3.7")
        assert "3.6" in upgrades.refuse_plan("3.5.35")
        with upgrades.cluster.written_to():
            for etcd in ("3.6", "3.5.35"):
                errors = upgrades.refuse_plan(etcd)
                for command in re.findall(r"`(etcdctl downgrade \w+ [\d.]+ .*?)`", errors):
                    run = partial(upgrades.cluster.shell, f"cd ../../..; {command}")
                    # etcd needs some seconds to finish the previous downgrade.
                    eventually(lambda run=run: run().returncode == 0, command)
                assert "versions" in list_kinds(
                    upgrades.cluster.try_imagegen("status", "cluster.yaml").stdout
                )
                assert not_prose("etcdctl downgrade cancel") in upgrades.refuse_plan("3.7")
                upgrades.wait_until_at(Version.parse(etcd).branch)
                for member in upgrades.in_order(upgrades.plan(etcd)):
                    upgrades.apply(member)
                assert upgrades.versions() == [releases(etcd)[1]] * 3
                assert upgrades.identities() == identities


def refused_without_a_snapshot(upgrades: Upgrades, member: Booted, words: str) -> None:
    """Report a release that cannot read the WAL, and return to the previous one."""
    runs = member.ask("/version")["etcdserver"]
    began = time.monotonic()
    with upgrades.changed_script(member, "prepare_wal(etcd, running, release)\n", "pass\n"):
        output = upgrades.apply(member, status=1)
    assert time.monotonic() - began < 40
    assert words in output
    assert "rolled-back" in list_kinds(output)
    assert_untouched(member, runs)
