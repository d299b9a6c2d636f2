"""configure-apt.sh and install-etcd.sh in packer/scripts, and upgrades, with real APT and dpkg."""

import hashlib
import json
import subprocess
from pathlib import Path

import pytest

from imagegen.documents.program import join_program
from tests.helpers.quotations import not_prose
from tests.packer.images import create_system, run_in_system, write_files

pytestmark = pytest.mark.programs

CONTROL = (
    "Package: etcd-server\nVersion: 3.5.16\nArchitecture: all\nMaintainer: a\nDescription: a\n"
)
INSTALL = (
    "ETCD_PACKAGES=etcd-server ETCD_TARBALL= ETCD_SHA256= EXTRA_PACKAGES= /scripts/install-etcd.sh"
)
#: Takes a lock as APT does, in a background process whose ID it prints.
HOLD_LOCK = """#!/usr/bin/python3
import fcntl, os, signal, sys
reader, writer = os.pipe()
if os.fork():
    sys.exit(print(os.read(reader, 10).decode()))
os.close(1)
os.makedirs(os.path.dirname(sys.argv[1]), exist_ok=True)
fcntl.lockf(os.open(sys.argv[1], os.O_RDWR | os.O_CREAT), fcntl.LOCK_EX)
os.write(writer, str(os.getpid()).encode())
signal.pause()
"""
#: Answers requests for any host from /mirror.
PROXY = """#!/usr/bin/python3
import http.server, os, socketserver, urllib.parse
class Handler(http.server.SimpleHTTPRequestHandler):
    def translate_path(self, url):
        return "/mirror" + urllib.parse.urlsplit(url).path
server = socketserver.TCPServer(("127.0.0.1", 3128), Handler)
if not os.fork():
    server.serve_forever()
"""


@pytest.fixture
def system(tmp_path: Path) -> Path:
    """Return a system with a package source in /mirror."""
    root = create_system(tmp_path / "root")
    write_files(tmp_path / "package", {"DEBIAN/control": CONTROL})
    (tmp_path / "package/DEBIAN").chmod(0o755)
    package = root / "mirror/etcd.deb"
    package.parent.mkdir()
    subprocess.run(["dpkg-deb", "--build", tmp_path / "package", package], check=True)
    content = package.read_bytes()
    digest = hashlib.sha256(content).hexdigest()
    files = {
        "mirror/Packages": f"{CONTROL}Filename: etcd.deb\nSize: {len(content)}\nSHA256: {digest}\n",
        "etc/apt/sources.list": "deb [trusted=yes] copy:/mirror ./\n",
        "hold-lock": HOLD_LOCK,
        "proxy": PROXY,
    }
    write_files(root, files)
    return root


def assert_installed(system: Path, done: subprocess.CompletedProcess[str]) -> None:
    assert done.returncode == 0, done.stderr
    assert not_prose("Status: hold ok installed") in (system / "var/lib/dpkg/status").read_text()
    record = json.loads((system / "etc/imagegen-image.json").read_text())
    assert record["source"] == "package etcd-server 3.5.16"


@pytest.mark.parametrize(
    "lock",
    ["/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock"],
)
def test_the_installation_waits_for_a_lock(system: Path, lock: str) -> None:
    """The other program ends when the script reports that it waits."""
    commands = f"""
        holder=$(/hold-lock {lock})
        {INSTALL} | while read -r line; do
            case $line in *waiting:*) kill $holder && echo waited ;; esac
        done
    """
    done = run_in_system(system, commands)
    assert_installed(system, done)
    assert "waited" in done.stdout


def test_a_lock_that_is_never_released_is_named(system: Path) -> None:
    lock = "/var/lib/dpkg/lock-frontend"
    done = run_in_system(system, f"/hold-lock {lock}; APT_TIMEOUT=0 {INSTALL}")
    assert done.returncode == 1
    assert lock in done.stderr
    assert "prepare_scripts" in done.stderr


def test_other_errors_of_apt_end_the_installation(system: Path) -> None:
    done = run_in_system(system, INSTALL.replace("=etcd-server", "=typo"))
    assert done.returncode == 1
    assert not_prose("Unable to locate package typo") in done.stderr
    assert not (system / ".sbin/policy-rc.d").exists()


def test_the_images_policy_for_services_stays(system: Path) -> None:
    policy = "#!/bin/sh\nexit 104\n"
    write_files(system, {".sbin/policy-rc.d": policy})
    assert_installed(system, run_in_system(system, INSTALL))
    assert [path.read_text() for path in system.glob(".sbin/policy*")] == [policy]


def test_a_release_disables_an_etcd_that_the_image_had_enabled(system: Path) -> None:
    # The system has only one user ID.
    files = {"etc/passwd": "etcd:x:0:0::/:/bin/false\n", "etc/group": "etcd:x:0:\n"}
    write_files(system, {**files, "etc/systemd/system/multi-user.target.wants/etcd.service": ""})
    commands = """
        tar czf /etcd.tar.gz -C /usr/local bin
        digest=$(sha256sum /etcd.tar.gz | cut -c -64)
        ETCD_TARBALL=/etcd.tar.gz ETCD_SHA256=$digest /scripts/install-etcd.sh
    """
    done = run_in_system(system, commands)
    assert done.returncode == 0, done.stderr
    assert "disable etcd.service" in (system / "calls").read_text()


def test_a_mirror_may_lack_a_suite_of_the_image(system: Path) -> None:
    backports = "deb [trusted=yes] copy:/mirror trixie-backports main\n"
    write_files(system, {"etc/apt/sources.list.d/backports.list": backports})
    done = run_in_system(system, INSTALL)
    assert_installed(system, done)
    assert "trixie-backports" in done.stderr


def test_timers_are_stopped_and_a_running_update_may_finish(system: Path) -> None:
    systemctl = """#!/bin/sh
        echo "$*" >>/calls
        if [ "$1" = show ] && mkdir /asked; then echo ActiveState=activating; fi
    """
    write_files(system, {".sbin/systemctl": systemctl})
    assert run_in_system(system, "/scripts/configure-apt.sh").returncode == 0
    stop, *others = (system / "calls").read_text().splitlines()
    assert stop == "stop apt-daily*.timer"
    assert [call.split()[0] for call in others] == ["show", "show"]


def test_proxy_and_mirror_are_used_only_during_the_build(system: Path) -> None:
    """Neither host exists, so the package can come only through the proxy."""
    write_files(system, {"etc/apt/sources.list": "deb [trusted=yes] http://a.invalid/debian ./\n"})

    def read_settings() -> dict[Path, str]:
        return {path: path.read_text() for path in system.glob("etc/apt/**/*") if path.is_file()}

    before = read_settings()
    commands = f"""
        /proxy
        APT_PROXY=http://127.0.0.1:3128 APT_MIRROR=http://b.invalid/ /scripts/configure-apt.sh
        {INSTALL}
        /scripts/seal.sh
        /scripts/verify.sh
    """
    done = run_in_system(system, commands)
    assert_installed(system, done)
    assert "GET http://b.invalid/etcd.deb" in done.stderr
    assert read_settings() == before


SOURCES = {
    "sources.list": """\
# deb http://a.invalid/debian trixie-backports main
deb [signed-by=/usr/share/keyrings/a.gpg] http://a.invalid/debian trixie main
deb http://a.invalid/security trixie-security main
""",
    "sources.list.d/debian.sources": """\
# Written for trixie-security too.
Types: deb
URIs: http://a.invalid/debian
Suites: trixie
Components: main

URIs: http://a.invalid/security
Types: deb
Suites: trixie-security
Components: main
""",
}


@pytest.mark.parametrize("file", SOURCES)
@pytest.mark.parametrize(
    ("variables", "main", "security"),
    [
        ("APT_MIRROR=http://b.invalid/m", "b.invalid/m", "a.invalid/security"),
        ("APT_SECURITY_MIRROR='http://b.invalid/s&1'", "a.invalid/debian", "b.invalid/s&1"),
    ],
)
def test_each_mirror_replaces_its_own_source(
    system: Path, file: str, variables: str, main: str, security: str
) -> None:
    (system / "etc/apt/sources.list").unlink()
    vendor = {"sources.list.d/vendor.list": "deb http://vendor.invalid/apt stable main\n"}
    write_files(system / "etc/apt", {file: SOURCES[file], **vendor})
    done = run_in_system(
        system, f"{variables} /scripts/configure-apt.sh; apt-get --print-uris update"
    )
    assert {line.split("'")[1] for line in done.stdout.splitlines() if "InRelease" in line} == {
        f"http://{main}/dists/trixie/InRelease",
        f"http://{security}/dists/trixie-security/InRelease",
        "http://vendor.invalid/apt/dists/stable/InRelease",
    }, done.stderr


@pytest.mark.parametrize(
    ("setup", "message"),
    [
        ("export APT_PROXY=user:secret@proxy:3128", "apt_proxy is not a URL"),
        ("export APT_MIRROR='http://a.invalid/ secret'", "apt_mirror contains a space"),
        ("export APT_MIRROR=http://a.invalid/; rm /etc/apt/sources.list", "prepare_scripts"),
    ],
)
def test_a_setting_that_cannot_apply_is_an_error(system: Path, setup: str, message: str) -> None:
    done = run_in_system(system, f"{setup}; /scripts/configure-apt.sh")
    assert done.returncode == 1
    assert message in done.stderr
    assert "secret" not in done.stderr


#: What the upgrade script does first on a member with packages.
FIND_PACKAGES = """python3 -uc '
__name__ = "test"
exec(open("/upgrade").read())
print(find_packages(["etcd-server"]))'"""


def test_an_upgrade_waits_until_it_can_update_the_lists(system: Path) -> None:
    write_files(system, {"upgrade": join_program("upgrade")})
    commands = f"""
        holder=$(/hold-lock /var/lib/apt/lists/lock)
        {FIND_PACKAGES} | while read -r line; do
            echo "$line"
            case $line in *waiting*) kill $holder ;; esac
        done
    """
    done = run_in_system(system, commands)
    assert "waiting" in done.stdout, done.stderr
    assert "etcd-server=3.5.16" in done.stdout


def test_an_upgrade_fails_if_a_source_does_not_answer(system: Path) -> None:
    """Its outdated list could hide a newer etcd."""
    down = "deb [trusted=yes] http://127.0.0.1:9/ ./\n"
    quick = 'Acquire::Retries::Delay "false";\n'
    files = {"etc/apt/sources.list.d/down.list": down, "etc/apt/apt.conf.d/quick": quick}
    write_files(system, {"upgrade": join_program("upgrade"), **files})
    done = run_in_system(system, FIND_PACKAGES)
    assert not_prose("FailedError: E: Failed to fetch http://127.0.0.1:9/") in done.stderr


@pytest.mark.parametrize("directory", ["/tmp", "/tmp/my scripts", "/opt/x"])
def test_one_script_prepares_an_image_from_any_directory_twice(system: Path, directory: str):
    commands = f"""
        mkdir -p '{directory}'; cp /scripts/*.* '{directory}'; cd '{directory}'; touch /tmp/upload
        export ETCD_PACKAGES=etcd-server
        sh prepare-image.sh install; sh prepare-image.sh seal; sh prepare-image.sh
    """
    assert_installed(system, run_in_system(system, commands))
    assert not (system / "tmp/upload").exists()


def test_a_missing_archive_is_named(system: Path) -> None:
    done = run_in_system(
        system, "ETCD_TARBALL=/tmp/etcd.tgz ETCD_SHA256=0 /scripts/prepare-image.sh"
    )
    assert "/tmp/etcd.tgz is not on the build machine" in done.stderr
