"""Upgrade etcd on a running cluster, on machines with real systemd."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from pathlib import Path
from typing import Any, TypeAlias

import pytest
import yaml

from imagegen.documents import guest
from imagegen.etcd.versions import Version
from imagegen.output.pinned_files import format_install_section, pin_file
from tests.conftest import EXAMPLES, ROOT
from tests.helpers.releases import real_archive, upstream

from .booted import Booted, Packaged, booted, offer, package, repacked
from .lab import PATH, Lab, eventually
from .versions import VERSIONS

pytestmark = pytest.mark.etcd

URL = "http://192.0.2.1:8080/etcd-v{version}-linux-{architecture}.tar.gz"

#: Returns the archive and the full version for a short one.
Releases: TypeAlias = Callable[[str], tuple[Path, str]]

#: Each is an upgrade from the version before it: a patch release, and a new minor version.
new_etcd = pytest.mark.parametrize("etcd", [upstream("3.5"), "3.7"])


def before(etcd: str) -> str:
    return VERSIONS[VERSIONS.index(etcd) - 1]


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Releases:
    return cache(partial(real_archive, tmp_path_factory.mktemp("releases")))


def spec_with(archive: Path) -> str:
    """Return a spec with this release, from the operator's web server."""
    install = yaml.safe_load(format_install_section([pin_file(archive)], bundle=False))
    install["install"]["release"]["url"] = URL
    return (EXAMPLES / "smallest.yaml").read_text() + yaml.safe_dump(install)


class Cluster:
    """A running cluster, and the operator's directory with its spec and store."""

    def __init__(self, folder: Path, lab: Lab, releases: Releases) -> None:
        self.folder, self.lab, self.releases = folder, lab, releases

    def plan(self, etcd: str, *options: str) -> dict[str, Any]:
        """Set the spec to a release, and return the report of `imagegen upgrade`."""
        return self.plan_for(spec_with(self.releases(etcd)[0]), *options)

    def plan_for(self, spec: str, *options: str) -> dict[str, Any]:
        """Save another spec, and return the report of `imagegen upgrade`."""
        (self.folder / "cluster.yaml").write_text(spec)
        done = self.lab.imagegen("upgrade", "cluster.yaml", "--json", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        plan: dict[str, Any] = json.loads(done.stdout)
        return plan

    def refuse_plan(self, etcd: str) -> str:
        """Set the spec to an impossible release, and return the errors."""
        (self.folder / "cluster.yaml").write_text(spec_with(self.releases(etcd)[0]))
        done = self.lab.imagegen("upgrade", "cluster.yaml")
        assert done.returncode == 1, done.stdout + done.stderr
        return done.stderr

    def wait_until_at(self, minor: str) -> None:
        """Wait until the members have agreed on a minor version."""
        member = self.members[0]
        eventually(lambda: f"{minor}.0" == member.ask("/version")["etcdcluster"], f"at {minor}")

    def in_order(self, plan: dict[str, Any]) -> list[Booted]:
        """Return the members in the order of an upgrade plan."""
        return sorted(self.members, key=lambda member: plan["order"].index(member.name))

    def script(self, member: str) -> Path:
        return self.folder / "out/small/upgrade" / member / "apply.sh"

    @contextmanager
    def changed_script(self, member: Booted, old: str, new: str) -> Iterator[None]:
        """Change a member's script while the context is open."""
        script = self.script(member.name)
        text = script.read_text()
        assert old in text
        script.write_text(text.replace(old, new))
        yield
        script.write_text(text)

    def apply(self, member: Booted, *options: str, status: int = 0) -> str:
        """Run a member's script on it, as root."""
        command = member.inside("sh", str(self.script(member.name)), *options)
        done = subprocess.run(
            command, env={"PATH": PATH}, capture_output=True, text=True, timeout=400, check=False
        )
        output = done.stdout + done.stderr
        assert done.returncode == status, output + member.log[-3000:]
        return output

    def apply_killed(self, member: Booted) -> list[str]:
        """Run a member's script until it is done, and kill it after each new line."""
        lines: list[str] = []
        while True:
            with subprocess.Popen(
                member.inside("sh", str(self.script(member.name))),
                env={"PATH": PATH}, text=True, stdout=subprocess.PIPE, start_new_session=True,
            ) as process:  # fmt: skip
                assert process.stdout
                for line in process.stdout:
                    if line not in lines:
                        lines.append(line)
                        os.killpg(process.pid, signal.SIGKILL)
                        break
            if process.returncode == 0:
                return lines

    def apply_ended(self, member: Booted, when: Callable[[Booted], bool], what: str) -> None:
        """Stop a member's script with SIGTERM when a condition is true."""
        command = member.inside("sh", str(self.script(member.name)))
        with subprocess.Popen(command, env={"PATH": PATH}, stdout=subprocess.DEVNULL):
            eventually(lambda: when(member), what, seconds=120)
            member.run("pkill", "-TERM", "-f", "python3 -I - ")

    def versions(self) -> list[str]:
        """Return the version that each member reports."""
        versions = (member.ask("/version")["etcdserver"] for member in self.members)
        return [str(version) for version in versions]

    @property
    def members(self) -> list[Booted]:
        return [member for member in self.lab.members if isinstance(member, Booted)]

    def identities(self) -> list[str]:
        """Return names and IDs of all members, as each member reports them."""
        lists = [member.ask("/members", peer=True) for member in self.members]
        return [
            str(sorted((m["id"], m["name"], *m["peerURLs"]) for m in members)) for members in lists
        ]


@contextmanager
def running(folder: Path, releases: Releases, etcd: str) -> Iterator[Cluster]:
    archive, _ = releases(etcd)
    with booted(spec_with(archive), etcd, folder, archive.parent) as lab:
        yield Cluster(folder, lab, releases)


def spec_of_debian(release: int) -> str:
    """Return a spec with the distribution's package."""
    return (EXAMPLES / "smallest.yaml").read_text() + f"distribution: debian-{release}\n"


@contextmanager
def packaged(folder: Path, releases: Releases) -> Iterator[Cluster]:
    """Form a cluster with Debian 12's package."""
    served = releases("3.5.35")[0].parent
    offer(served, package("3.4"), package("3.4", "etcd-client"))
    with booted(spec_of_debian(12), "3.4", folder, served, Packaged) as lab:
        cluster = Cluster(folder, lab, releases)
        cluster.wait_until_at("3.4")
        yield cluster


@new_etcd
def test_member_by_member_and_back(etcd, releases, tmp_path):
    """Upgrade and revert without losing a write; after the last member, revert only a patch."""
    old, new = releases(before(etcd))[1], releases(etcd)[1]
    old_minor, new_minor = Version.parse(old).branch, Version.parse(new).branch
    with running(tmp_path, releases, before(etcd)) as cluster:
        cluster.wait_until_at(old_minor)
        plan = cluster.plan(etcd, "--dry-run")
        assert (plan["wanted"], plan["cluster_version"]) == (new, old_minor)
        assert not (cluster.folder / "out/small/upgrade").exists()
        plan = cluster.plan(etcd)
        first, second, third = cluster.in_order(plan)
        assert plan["leader"] == third.name
        assert plan["running"][third.name] == old
        # A setting that has another name in 3.7.
        renamed = "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK"
        with (second.folder / guest.ETCD_DEFAULTS.lstrip("/")).open("a") as file:
            file.write(f"{renamed}=true\n")

        with cluster.lab.written_to():
            # An unreadable WAL causes a snapshot too, if the minor version changes.
            line = "\tlast=find_last_snapshot(config)\n"
            with cluster.changed_script(first, line, "\traise LookupError\n"):
                output = cluster.apply(first)
            assert ("cannot check the WAL" in output) is (old_minor != new_minor)
            assert ("has taken a snapshot" in output) is (old_minor != new_minor)
            assert sorted(cluster.versions()) == sorted([new, old, old])
            leftover = first.folder / guest.KEPT_DEFAULTS.lstrip("/")
            leftover.touch()  # left by an apply.sh that was killed
            cluster.apply(first, "back")
            assert not leftover.exists()
            assert cluster.versions() == [old, old, old]
            for member in (first, second, third):
                output = cluster.apply(member)
                assert f"etcd {new} is healthy" in output
                assert (renamed in output) is (member is second and new_minor == "3.7")
        assert cluster.versions() == [new] * 3
        assert not (first.folder / "var/lib/imagegen/upgrade").exists()
        assert f"etcd {new} is already running" in cluster.apply(first)

        cluster.wait_until_at(new_minor)
        if old_minor == new_minor:
            cluster.apply(first, "back")
            assert sorted(cluster.versions()) == sorted([old, new, new])
        else:
            assert "would not start" in cluster.apply(first, "back", status=1)
            assert cluster.versions() == [new] * 3
            assert f"at {new_minor};" in cluster.refuse_plan(before(etcd))
            second.stop()
            third.stop()  # also without a quorum
            assert "would not start" in cluster.apply(first, "back", status=1)


def test_a_wrong_archive_changes_nothing(releases, tmp_path):
    """Keep the running release if the web server has a wrong archive."""
    with running(tmp_path, releases, "3.5.35") as cluster:
        archive, new = releases("3.6")
        cluster.plan("3.6")
        first, _, third = cluster.members
        script, digest = cluster.script(first.name), pin_file(archive).sha256
        script.write_text(script.read_text().replace(digest, digest[::-1]))
        assert "has SHA-256" in cluster.apply(first, status=1)
        assert not (first.folder / "opt/etcd" / new).exists()
        assert_untouched(first, "3.5.35")

        third.stop()
        cluster.refuse_plan("3.6")
        output = cluster.apply(first, status=1)
        assert f"{third.name} is unhealthy" in output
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
    with running(tmp_path, releases, "3.4") as cluster:
        identities, pioneer = cluster.identities(), None
        for user in ("root", "client"):
            cluster.lab.etcdctl("user", "add", user, "--no-password")
            cluster.lab.etcdctl("user", "grant-role", user, "root")
        cluster.lab.etcdctl("auth", "enable")
        cluster.members[0].ask("/health")  # etcd 3.4 writes this request into the WAL
        with cluster.lab.written_to():
            for etcd in ("3.5.35", "3.6", "3.7"):
                members = cluster.in_order(cluster.plan(etcd))
                first, second, third = sorted(members, key=lambda member: member is not pioneer)
                if etcd in ENDS:
                    refused_without_a_snapshot(cluster, first, ENDS[etcd])
                # etcd 3.7.4 reads everything that 3.6 reads.
                assert ("has taken a snapshot" in cluster.apply(first)) is (etcd != "3.7")
                assert len(cluster.apply_killed(second)) >= 2
                if etcd == "3.5.35":  # by chance, the others' WAL may be readable for 3.6
                    cluster.apply_ended(third, lambda one: one.saves_at_once, "it saves at once")
                    assert not third.saves_at_once
                cluster.apply(third)
                assert cluster.versions() == [releases(etcd)[1]] * 3
                assert cluster.identities() == identities
                assert not any(member.saves_at_once for member in cluster.members)
                pioneer = first


def test_without_a_write(releases, tmp_path):
    """Upgrade a cluster without any write from 3.4 to 3.6, and keep all members."""
    with running(tmp_path, releases, "3.4") as cluster:
        identities = cluster.identities()
        for etcd in ("3.5.35", "3.6"):
            for member in cluster.in_order(cluster.plan(etcd)):
                cluster.apply(member)
        assert cluster.versions() == [releases("3.6")[1]] * 3
        assert cluster.identities() == identities


@pytest.mark.parametrize("is_marked", [False, True])
def test_members_marked_as_removed(releases, tmp_path, is_marked):
    """Replace the members that 3.6 would reject, with the commands in the script's hint.

    If 3.6 has already rejected them, the member with 3.6 returns to 3.5, and they can start again.
    Only the member with the lowest ID is never marked, because it is the first one in the log.
    """
    with running(tmp_path, releases, "3.4") as cluster:
        for member in cluster.in_order(cluster.plan("3.5.35")):
            with cluster.changed_script(
                member, "\tprepare_wal(etcd,running,release)\n", "\tpass\n"
            ):
                cluster.apply(member)
        cluster.plan("3.6")
        lowest, *marked = sorted(cluster.members, key=lambda member: member.member_id)
        first = marked[0] if is_marked else lowest
        rejected = [member for member in marked if member is not first]
        with cluster.changed_script(first, "find_marked_members(etcd.config)", "{}"):
            cluster.apply_ended(
                first, lambda _: not any(member.etcd for member in rejected), "3.6 rejects them"
            )
        with subprocess.Popen(first.inside("sh", cluster.script(first.name), "back")) as back:
            eventually(lambda: "/opt/etcd/3.5.35/etcd" in first.etcd, "it goes back")
            for member in rejected:
                member.start()
        assert back.returncode == 0
        cluster.lab.wait_until_healthy()
        output = cluster.apply(first, status=1)
        assert_untouched(first, "3.5.35")
        cluster.plan("3.5.35")  # for the new machines
        named = re.findall(r"imagegen member replace SPEC (\S+) --id (\w+)", output)
        assert {name for name, _ in named} == {member.name for member in marked}
        for name, number in named:
            replaced(cluster, name, "--id", number)
        for member in cluster.in_order(cluster.plan("3.6")):
            cluster.apply(member)
        assert cluster.versions() == [releases("3.6")[1]] * 3


def test_after_all_members_were_replaced(releases, tmp_path):
    """Keep name, ID and vote of replaced members in every later minor version.

    etcd 3.5.1 to 3.5.19 does not store a promotion where 3.6 expects it (etcd#19557, #20793).
    """
    with running(tmp_path, releases, "3.5") as cluster:
        cluster.wait_until_at("3.5")
        with cluster.lab.written_to():
            for name in [member.name for member in cluster.members]:
                replaced(cluster, name)
            identities = cluster.identities()
            for etcd in ("3.5.35", "3.6", "3.7"):
                for member in cluster.in_order(cluster.plan(etcd)):
                    cluster.apply(member)
                assert cluster.versions() == [releases(etcd)[1]] * 3
                assert cluster.identities() == identities
                assert "isLearner" not in cluster.lab.etcdctl("member", "list", "-w", "json")


def replaced(cluster: Cluster, name: str, *options: str) -> None:
    """Replace a lost member, or the member with a given ID, with a new machine."""
    [old] = [member for member in cluster.members if member.name == name]
    if not options:
        old.cut_power()
    replace = ("member", "replace", "cluster.yaml", name, *options)
    done = cluster.lab.imagegen(*replace)
    assert done.returncode == 0, done.stderr
    cluster.lab.new_machine(name).start()
    done = cluster.lab.imagegen(*replace, "--wait", "2m")
    assert done.returncode == 0, done.stderr
    cluster.lab.wait_until_healthy()


def test_from_the_distributions_package(releases, tmp_path):
    """Change from Debian 12's etcd 3.4 to an upstream release and back, under load."""
    with packaged(tmp_path, releases) as cluster:
        identities = cluster.identities()
        members = cluster.in_order(cluster.plan("3.5.35"))
        with cluster.lab.written_to():
            assert "copied the packaged etcd 3.4.23" in cluster.apply(members[0])
            assert "etcd 3.4.23 is healthy" in cluster.apply(members[0], "back")
            for member in members:
                cluster.apply(member)
        assert cluster.versions() == ["3.5.35"] * 3
        assert cluster.identities() == identities


def test_from_package_to_package(releases, tmp_path):
    """Change from Debian 12's package to Debian 13's with apt, one member at a time, under load.

    An upgrade of all packages does not change etcd, and a package that does not start is reverted.
    """
    served = releases("3.5.35")[0].parent
    with packaged(tmp_path, releases) as cluster:
        identities = cluster.identities()
        new, client = package("3.5"), package("3.5", "etcd-client")
        broken = repacked(
            new, tmp_path, "3.5.16-5", "#!/bin/sh\necho it is broken\nsleep 1; exit 1\n"
        )
        offer(served, broken, client)
        first, *remaining = cluster.members
        started = first.etcd
        for command in ("update", "dist-upgrade"):
            done = first.run("apt-get", "--assume-yes", command)
            assert done.returncode == 0, done.stdout + done.stderr
        assert "kept back" in done.stdout
        assert first.etcd == started

        plan = cluster.plan_for(spec_of_debian(13))
        assert (plan["wanted"], plan["cluster_version"]) == ("3.5.16", "3.4")
        with cluster.lab.written_to():
            output = cluster.apply(first, status=1)
            assert "it is broken" in output
            assert cluster.versions() == ["3.4.23"] * 3
            offer(served, repacked(new, tmp_path, "3.5.16-6"), client)
            assert len(cluster.apply_killed(remaining[0])) >= 3
            for member in (first, *remaining):
                assert cluster.apply(member).endswith("done\n")
                assert member.etcd[1] == "/usr/bin/etcd"
                assert member.run("apt-mark", "showhold").stdout.split() == ["etcd-server"]
            assert "is already running" in cluster.apply(first)
        assert cluster.versions() == ["3.5.16"] * 3
        assert cluster.identities() == identities


def test_the_documented_steps_work(releases, tmp_path):
    """Run every command of docs/upgrades.md in its order, and change the spec as described."""
    page = (ROOT / "docs/upgrades.md").read_text()
    commands = re.findall(r"^(first#|each#|\$) (\S+) (.*)$", page, re.MULTILINE)
    assert {program for _, program, _ in commands} == {"imagegen", "sh", "etcdctl"}
    with running(tmp_path, releases, "3.5.35") as cluster:
        cluster.wait_until_at("3.5")
        archive, new = releases("3.6")
        shutil.copy(archive, tmp_path)
        (tmp_path / "cluster.yaml").write_text(spec_with(archive))
        for where, program, rest in commands:
            if where == "$":
                call = cluster.lab.imagegen if program == "imagegen" else cluster.lab.try_etcdctl
                done = call(*rest.split())
                assert done.returncode == 0, f"{program} {rest}: {done.stderr}"
            else:
                members = cluster.in_order(cluster.plan("3.6"))
                for member in members[: 1 if where == "first#" else None]:
                    assert "done" in cluster.apply(member, *rest.split()[1:])
            if where == "each#":
                assert cluster.versions() == [new] * 3
                cluster.wait_until_at("3.6")
                cluster.lab.take_etcdctl("3.6")


def test_downgrade(releases, tmp_path):
    """Downgrade with the commands in the plan, one minor version at a time, under load."""
    with running(tmp_path, releases, "3.7") as cluster:
        identities = cluster.identities()
        cluster.wait_until_at("3.7")
        assert "3.6" in cluster.refuse_plan("3.5.35")
        with cluster.lab.written_to():
            for etcd in ("3.6", "3.5.35"):
                errors = cluster.refuse_plan(etcd)
                for command in re.findall(r"`(etcdctl downgrade \w+ [\d.]+ .*?)`", errors):
                    run = partial(cluster.lab.shell, f"cd ../../..; {command}")
                    # etcd needs some seconds to finish the previous downgrade.
                    eventually(lambda run=run: run().returncode == 0, command)
                assert "downgrade to etcd" in cluster.lab.imagegen("status", "cluster.yaml").stdout
                assert "etcdctl downgrade cancel" in cluster.refuse_plan("3.7")
                cluster.wait_until_at(Version.parse(etcd).branch)
                for member in cluster.in_order(cluster.plan(etcd)):
                    cluster.apply(member)
                assert cluster.versions() == [releases(etcd)[1]] * 3
                assert cluster.identities() == identities


def refused_without_a_snapshot(cluster: Cluster, member: Booted, words: str) -> None:
    """Report a release that cannot read the WAL, and return to the previous one."""
    runs = member.ask("/version")["etcdserver"]
    began = time.monotonic()
    with cluster.changed_script(member, "\tprepare_wal(etcd,running,release)\n", "\tpass\n"):
        output = cluster.apply(member, status=1)
    assert time.monotonic() - began < 40
    assert words in output
    assert f"{runs} is running again" in output
    assert_untouched(member, runs)
