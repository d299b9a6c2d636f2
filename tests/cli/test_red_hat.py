"""Specs for Rocky Linux, AlmaLinux and RHEL. tests/machines/red_hat.py boots such members."""

import re
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml

from imagegen.documents import guest
from tests.conftest import ROOT, require_program
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.builders import SPEC
from tests.helpers.command import Run, run_on_terminal
from tests.helpers.releases import archive, elf, install_section

ROCKY = f"{SPEC}distribution: rocky-9\n"
RELEASE = ROCKY + install_section("3.5.35")
BACKUP = "backup: {repository: 'rest:http://10.0.0.9/', password_file: password}\n"


def run(tmp_path: Path, spec: str, *arguments: str) -> Run:
    (tmp_path / "password").write_text("correct horse\n")
    (tmp_path / "cluster.yaml").write_text(spec)
    return Run(*arguments, "cluster.yaml", cwd=tmp_path)


def read_files(path: Path) -> dict[str, str]:
    return {
        file["path"]: file["content"] for file in yaml.safe_load(path.read_text())["write_files"]
    }


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("distribution", "user"),
    [("rocky-9", "rocky"), ("AlmaLinux-10", "almalinux"), ("rhel-9", "cloud-user")],
)
def test_init_leads_to_a_spec_with_a_release_and_the_user_of_the_image(
    tmp_path, distribution, user
):
    refused = Run("init", "--distribution", distribution, cwd=tmp_path)
    assert refused.status == 1
    download, command = refused.err.splitlines()[-2:]
    archive(tmp_path, download.split("/")[-2][1:], {"etcd": elf(), "etcdctl": elf()})
    assert Run(*command.split()[1:], cwd=tmp_path).status == 0
    assert yaml.safe_load((tmp_path / "cluster.yaml").read_text())["ssh"] == {"user": user}
    built = Run("build", "cluster.yaml", cwd=tmp_path)
    assert built.status == 0
    assert re.search("experimental.*not tested.*SELinux", built.err)
    assert Run("check", "--strict", "cluster.yaml", "out/icc-etcd", cwd=tmp_path).status == 0


@pytest.mark.slow
def test_init_keeps_the_answers_when_it_asks_for_a_release(tmp_path):
    typed = "db\n3\n10.0.0.11\nrocky-10\npatroni\n"
    status, output = run_on_terminal("init", cwd=tmp_path, typed=typed)
    assert status == 1
    assert re.search("init --cluster db .*--distribution rocky-10 --for patroni", output, re.DOTALL)


@pytest.mark.parametrize(
    ("spec", "setting"),
    [
        (ROCKY, "distribution"),
        (ROCKY + "install: {mode: package}", "install"),
        (RELEASE + "first_boot: plain", "first_boot"),
        (RELEASE.replace("{mode:", "{extra_packages: [vim], mode:"), "install.extra_packages"),
        (RELEASE.replace("{mode:", "{apt: {proxy: 'http://p:1'}, mode:"), "install.apt"),
    ],
)
def test_a_setting_that_needs_apt_is_an_error(tmp_path, spec, setting):
    refused = run(tmp_path, spec, "build")
    assert refused.status == 1
    assert re.search(f"error: .* {setting}: .*rocky-9", refused.err)


def test_the_lab_is_refused(tmp_path):
    refused = run(tmp_path, RELEASE, "lab", "up")
    assert refused.status == 1
    assert "does not support rocky-9" in refused.err


def test_packer_refuses_an_image_without_apt(tmp_path):
    command = (require_program("sh"), ROOT / "packer/scripts/configure-apt.sh")
    done = subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, check=False)
    assert done.returncode == 1
    assert b"has no apt" in done.stderr


def test_a_user_who_cannot_log_in_on_this_family_is_reported(tmp_path):
    warning = "operator is an existing system user"
    assert warning in run(tmp_path, f"{RELEASE}users: [{{name: operator}}]", "check").err
    assert warning not in run(tmp_path, f"{SPEC}users: [{{name: operator}}]", "check").err


@pytest.mark.slow
@pytest.mark.parametrize("target", ["nocloud-iso", "ec2"])
def test_units_start_each_program_through_python(tmp_path, target):
    """SELinux would confine a program that systemd starts directly. EC2 adds the loader."""
    spec = f"{RELEASE}{BACKUP}renewal: {{}}\nsecrets: external\n"
    built = run(tmp_path, spec, "build", "--target", target)
    assert built.status == 0, built.err
    assert "restic in the image" in built.err
    files = read_files(next(tmp_path.glob("out/*/members/a/user-data")))
    started = re.findall(
        r"(?m)^Exec\w+=[-+]*(.*?)/usr/local/lib/imagegen/(\w+)", "\n".join(files.values())
    )
    assert {program for _, program in started} >= {"firstboot", "backup", "renew"}
    interpreters = {before.removeprefix("/usr/bin/timeout 30 ") for before, _ in started}
    assert interpreters == {"/usr/bin/python3 -I ", "/bin/sh "}
    assert not re.search("apt|dpkg", files[guest.INSTALL_SCRIPT])
    assert "id backup || useradd" in files[guest.INSTALL_SCRIPT]
    assert Run("check", *tmp_path.glob("out/*/"), cwd=tmp_path).status == 0


@pytest.fixture
def cluster(tmp_path: Path) -> SimulatedCluster:
    cluster = SimulatedCluster(tmp_path, RELEASE, now=datetime.now(UTC), version="3.5.35")
    for server in cluster.install_seeds().etcd.servers:
        server.lacks = frozenset({"apt-get", "apt-mark", "dpkg-query", "restic"})
    return cluster


def test_an_upgrade_does_not_need_dpkg(cluster):
    cluster.write_spec(ROCKY + install_section("3.6.16"))
    cluster.imagegen("upgrade", "cluster.yaml")
    cluster.run_scripts("upgrade")
    assert {server.version for server in cluster.etcd.servers} == {"3.6.16"}


def test_new_backups_say_that_restic_is_missing(cluster):
    (cluster.folder / "password").write_text("correct horse\n")
    cluster.write_spec(RELEASE + BACKUP)
    cluster.imagegen("apply", "cluster.yaml")
    assert "install restic 0.14" in cluster.run_script("a", "apply").stderr
