"""packer/scripts/seal.sh, run in a system of its own."""

import re
from pathlib import Path

import pytest

from tests.packer.images import PASSWD, create_system, run_in_system, run_script, write_files
from tests.packer.leftovers import LEFTOVERS

pytestmark = pytest.mark.programs

SEAL_AND_VERIFY = "/scripts/seal.sh; /scripts/verify.sh"


@pytest.fixture
def system(tmp_path: Path) -> Path:
    return create_system(tmp_path)


def test_seal_removes_what_verify_reports(system: Path) -> None:
    # The shutdown removes the build user, and only the user can decide about a key. systemctl
    # disables etcd during its installation.
    not_removed = ("home", "permission of the build user", "private key", "etcd is enabled")
    files = {name: text for name, (text, kind) in LEFTOVERS.items() if kind not in not_removed}
    write_files(system, files)
    done = run_in_system(system, SEAL_AND_VERIFY)
    assert done.returncode == 0, done.stderr
    assert "removed from /etc/cloud/cloud.cfg.d/99-installer.cfg" in done.stdout


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param("exec 3>>/var/log/auth.log", "echo sudo >&3", id="keeps it open, as rsyslog"),
        pytest.param(":", "echo sudo >>/var/log/auth.log", id="opens it for each line, as sudo"),
        pytest.param(":", "echo start >/var/log/apt/new.log", id="creates it"),
        pytest.param("/scripts/seal.sh", "echo sudo >>/var/log/auth.log", id="sealed twice"),
    ],
)
def test_logs_stay_empty_if_a_program_writes_later(system: Path, before: str, after: str) -> None:
    write_files(system / "var/log", {"auth.log": "login\n", "syslog.2.gz": "old"})
    (system / "var/log/auth.log").chmod(0o640)
    done = run_in_system(system, f"{before}; /scripts/seal.sh; {after}; /scripts/verify.sh")
    assert done.returncode == 0, done.stderr
    logs = {path.name: path.read_text() for path in system.glob("var/log/**/*") if path.is_file()}
    assert logs == {"auth.log": "", "dpkg.log": ""}
    assert (system / "var/log/auth.log").stat().st_mode & 0o777 == 0o640


def test_verify_checks_the_logs_on_the_disk(system: Path) -> None:
    commands = "/scripts/seal.sh; echo x >/run/imagegen/logs/dpkg.log; /scripts/verify.sh"
    assert "log: /var/log/dpkg.log" in run_in_system(system, commands).stderr


def test_the_seed_label_is_not_an_override(system: Path) -> None:
    done = run_in_system(system, f"export SEED_LABEL=etcd-seed; {SEAL_AND_VERIFY}")
    assert done.returncode == 0, done.stderr
    assert "etcd-seed" in (system / "etc/cloud/cloud.cfg.d/95-imagegen-seed.cfg").read_text()


LOGINS = {
    "etc/passwd": f"{PASSWD}build:x:1000:0::/home/build:/bin/sh\nops:x:1001:0::/home/ops:/bin/sh\n",
    "etc/shadow": "build:$y$hash:1::::::\n",
    "etc/sudoers": "root ALL=(ALL) ALL\n",
    "etc/sudoers.d/build": "build ALL=(ALL) NOPASSWD: ALL\n",
    "etc/ssh/sshd_config": "AuthorizedKeysFile /etc/ssh/keys/%u\n",
    "etc/ssh/keys/build": "ssh-ed25519 AAAAsecond\n",
    "home/build/.ssh/authorized_keys": "ssh-ed25519 AAAAbuild packer\n",
    "home/ops/.ssh/authorized_keys": "no-pty ssh-ed25519 AAAAbuild\nssh-ed25519 AAAAops\n",
}


@pytest.mark.parametrize("kept", ["ops", "ops build"])
def test_the_login_leaves_the_disk_before_the_shutdown(system: Path, kept: str) -> None:
    write_files(system, LOGINS)
    commands = f"export SUDO_USER=build KEEP_USERS='{kept}'; {SEAL_AND_VERIFY}; cat /etc/sudoers"
    done = run_in_system(system, commands)
    assert done.returncode == 0, done.stderr
    assert "build ALL=(ALL) NOPASSWD" in done.stdout
    left = {name: (system / name).read_text() for name in LOGINS if (system / name).exists()}
    assert re.findall(r"AAAA\w+|\$y\$", str(left)) == ["AAAAops"]
    assert left["etc/sudoers"] == LOGINS["etc/sudoers"]
    is_deleted = "userdel" in (system / "calls").read_text()
    assert is_deleted == (not left["etc/sudoers.d/build"]) == (kept == "ops")


def test_a_chroot_keeps_no_mounts(system: Path) -> None:
    (system / "run/systemd/system").rmdir()
    write_files(system, {**LOGINS, "var/log/dpkg.log": "installed"})
    commands = f"export BUILD_USER=build KEEP_USERS=ops; {SEAL_AND_VERIFY}"
    done = run_in_system(system, f"{commands}; ! grep -E 'sudoers|/var/log' /proc/mounts")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "userdel" in (system / "calls").read_text()


def test_cloud_init_must_not_bring_the_builds_key_back(system: Path) -> None:
    setting = "etc/cloud/cloud.cfg.d/99-keys.cfg"
    write_files(system, {**LOGINS, setting: "ssh_authorized_keys: [ssh-ed25519 AAAAbuild]"})
    done = run_in_system(system, "BUILD_USER=build /scripts/seal.sh")
    assert done.returncode == 1
    assert setting in done.stderr


def test_a_misspelled_datasource_stops_the_build_before_any_change(system: Path) -> None:
    done = run_in_system(system, "SEED_DATASOURCES=NoCloud,VMware /scripts/prepare-image.sh")
    assert done.returncode == 1
    assert "SEED_DATASOURCES" in done.stderr
    assert not (system / "calls").exists()


def test_the_builds_key_may_be_in_a_setting_that_sealing_removes(system: Path) -> None:
    setting = "datasource: {None: {userdata_raw: 'ssh_authorized_keys: [ssh-ed25519 AAAAbuild]'}}"
    write_files(system, {**LOGINS, "etc/cloud/cloud.cfg.d/99-installer.cfg": setting})
    write_files(system, {"root/.ssh/authorized_keys": "ssh-ed25519 AAAAroot\n"})
    commands = f"export BUILD_USER=build KEEP_USERS=ops; {SEAL_AND_VERIFY}"
    done = run_in_system(system, f"{commands}; ! grep -rE 'AAAA(build|root)' /etc /home /root")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("kept", ["ops", "ops build"])
def test_other_users_keep_their_sudo_rules(system: Path, kept: str) -> None:
    rules = "etc/sudoers.d/90-cloud-init-users"
    lines = [f"{name} ALL=(ALL) NOPASSWD:ALL\n" for name in ("ops", "build", "deleted")]
    lines[0] += "Defaults env_keep=A\nCmnd_Alias B = /bin/a, \\\n  /bin/b\n"
    lines.append("build ALL=/bin/a, \\\n  /bin/b\n")
    write_files(system, {**LOGINS, rules: "".join(lines)})
    done = run_in_system(system, f"export BUILD_USER=build KEEP_USERS='{kept}'; {SEAL_AND_VERIFY}")
    assert done.returncode == 0, done.stderr
    assert (system / rules).read_text() == lines[0]
    mounted = run_script("verify.sh", system, KEEP_USERS="ops build")
    assert mounted.returncode == 0, mounted.stderr
