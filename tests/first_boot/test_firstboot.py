"""Test each step of the first-boot program, and then whole clusters with real etcd."""

import errno
import hashlib
import json
import os
import random
import signal
import socket
import ssl
import stat
import subprocess
import tarfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
import yaml

from imagegen.client.client import Caller, MemberClient
from imagegen.client.errors import RefusedError
from imagegen.documents.program import join_program
from tests.conftest import require_program
from tests.harness.loopback.members import Loopback, Member, etcd_program, https, run_until, write
from tests.harness.waiting import eventually
from tests.helpers.quotations import not_prose
from tests.helpers.releases import archive, elf, real_archive, sha256, web_server
from tests.pki.authority import Authority

# Exit statuses with a special meaning for systemd (systemd.service, ExecCondition).
REFUSED, FAILED = 1, 255


# --- steps of `run` -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("source", "kept"),
    [
        ("DataSourceNoCloud: DataSourceNoCloud [seed=/dev/sr0][dsmode=net]\n", True),
        ("DataSourceNoCloud: DataSourceNoCloud [seed=/var/lib/cloud/seed/nocloud]\n", False),
        ("DataSourceConfigDrive: DataSourceConfigDrive [net,ver=2][source=/dev/vdb]\n", True),
        ("DataSourceEc2Local: DataSourceEc2Local\n", False),
        (None, False),
    ],
)
def test_cloud_init_tolerates_a_detached_seed(
    alone: Member, source: str | None, kept: bool
) -> None:
    """Change cloud-init's datasources only if the seed can be detached, and before any waiting."""
    alone.bring("ip")
    alone.configure(addresses=["192.0.2.77"])
    if source:
        write(alone.root / "var/lib/cloud/instance/datasource", source)
    listing = alone.root / "etc/cloud/cloud.cfg.d/zz-imagegen.cfg"
    listing.parent.mkdir(parents=True)
    process = alone.run()
    eventually(lambda: "192.0.2.77" in alone.result.get("reason", ""))
    alone.loopback.end(process)
    assert listing.exists() == kept
    if kept:
        assert yaml.safe_load(listing.read_text()) == {
            "datasource_list": ["NoCloud", "ConfigDrive"]
        }


def test_missing_address(
    alone: Member, firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Report the existing addresses, and continue when DHCP has assigned the missing one."""
    alone.bring("ip")
    alone.configure(addresses=[alone.address, "192.0.2.77"])
    process = alone.run()
    eventually(lambda: "192.0.2.77" in alone.result.get("reason", ""))
    assert (alone.state, alone.result["step"]) == ("waiting", "address")
    missing, _, present = alone.result["reason"].partition(";")
    assert alone.address not in missing
    assert "127.0.0.1" in present
    assert not alone.gate.exists()
    alone.loopback.end(process)
    answers = iter([False, True])
    monkeypatch.setattr(firstboot, "can_bind", lambda _: next(answers))
    config = {**json.loads(alone.config_path.read_text()), "addresses": ["192.0.2.77"]}
    firstboot.wait_for_addresses(config, firstboot.Progress(config, "address"))


@pytest.mark.programs
def test_clock_before_the_certificates(alone: Member) -> None:
    """Report both times until the clock has reached the start of the certificates' validity."""
    begin = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 4))
    alone.configure(not_before=begin)
    process = alone.run()
    eventually(lambda: begin in alone.result.get("reason", ""))
    assert (alone.state, alone.result["step"]) == ("waiting", "clock")
    eventually(alone.gate.exists, seconds=20)
    alone.loopback.end(process)


PACKAGES = {"mode": "package", "packages": ["etcd-server", "etcd-client=3.5.16-4"]}


def dpkg(member: Member, client: str) -> None:
    """Make dpkg-query list both packages, with this version of the client."""
    member.stand_in(
        "dpkg-query",
        f'case "$*" in *client) echo installed {client} ;; *) echo installed 3.5.16-4 ;; esac',
    )


def test_installed_packages_are_not_installed_again(alone: Member) -> None:
    """Do not run apt-get if the packages are installed in the pinned version."""
    dpkg(alone, "3.5.16-4")
    alone.stand_in("apt-get", "exit 0")
    alone.configure(install={**PACKAGES, "minimum_version": None})
    run_until(alone, "install")
    assert not any("apt-get" in call for call in alone.calls)


@pytest.mark.parametrize(
    ("packages", "brought"),
    [
        (["etcd-server", "etcd-client"], "Inst etcd-client (3.5.16-5 "),
        (["etcd-server=3.5.16-5"], "Inst etcd-server [3.5.16-4] (3.5.16-5 "),
    ],
    ids=["one more", "pinned"],
)
@pytest.mark.programs
def test_etcd_is_held_until_a_version_is_pinned(
    alone: Member, packages: list[str], brought: str
) -> None:
    """Run the real apt-get and dpkg-query with a held package and a newer version of it."""
    apt_get, dpkg_query = require_program("apt-get"), require_program("dpkg-query")
    place = alone.folder / "apt"

    def entry(name: str, version: str) -> str:
        return f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: nobody\n"

    write(place / "dpkg/status", "Status: hold ok installed\n" + entry("etcd-server", "3.5.16-4"))
    offered = (
        f"{entry(name, '3.5.16-5')}Filename: {name}.deb\nSize: 1\n"
        for name in ("etcd-server", "etcd-client")
    )
    write(place / "Packages", "\n".join(offered))
    write(place / "sources.list", f"deb [trusted=yes] file:{place} ./\n")
    write(
        place / "apt.conf",
        f"""Dir "{place}"; Dir::Etc "{place}"; Dir::State::status "{place}/dpkg/status";""",
    )
    for folder in ("var/lib/apt/lists/partial", "var/cache/apt/archives/partial"):
        (place / folder).mkdir(parents=True)
    alone.stand_in("dpkg-query", f'exec {dpkg_query} --admindir={place}/dpkg "$@"')
    alone.stand_in(
        "apt-get",
        f"""export APT_CONFIG={place}/apt.conf
            case "$*" in update*) ;; *) set -- --simulate "$@" ;; esac
            {apt_get} "$@" >{place}/said 2>&1; status=$?
            /bin/cat {place}/said; exit $status""",
    )
    alone.configure(install={"mode": "package", "packages": packages, "minimum_version": None})
    run_until(alone, "install")
    changed = [line for line in (place / "said").read_text().splitlines() if line[:4] == "Inst"]
    assert len(changed) == 1
    assert changed[0].startswith(brought)


@pytest.mark.programs
def test_the_package_of_etcd_is_held(alone: Member) -> None:
    """Put the package on hold, even if apt was locked at first or first boot was interrupted."""
    dpkg(alone, "3.5.16-4")
    alone.stand_in("apt-get", "exit 0")
    again = alone.folder / "again"
    alone.stand_in(
        "apt-mark", f"[ -e {again} ] || {{ : >{again}; echo 'E: dpkg is locked'; exit 100; }}"
    )
    alone.configure(install={**PACKAGES, "minimum_version": None, "hold": "etcd-server"})
    run_until(alone, "install")
    assert not_prose("installing: E: dpkg is locked") in alone.console
    assert [call for call in alone.calls if "apt-mark" in call] == ["apt-mark hold etcd-server"] * 2


@pytest.mark.programs
def test_mirror_away_then_back(alone: Member) -> None:
    """Retry the installation until it works, and report the reason without passwords."""
    alone.stand_in("dpkg-query", "exit 1")
    alone.stand_in(
        "apt-get",
        f"""[ -e {alone.folder}/mirror ] && exit 0
            echo 'E: Failed to fetch http://joe:hunter2@mirror.test/x  Could not connect'
            exit 100""",
    )
    alone.configure(install={**PACKAGES, "minimum_version": None})
    process = alone.run()
    eventually(lambda: not_prose("Could not connect") in alone.result.get("reason", ""))
    assert (alone.state, alone.result["step"]) == ("installing", "install")
    assert "http://mirror.test" in alone.result["reason"]
    assert "hunter2" not in alone.console + json.dumps(alone.result)
    assert not alone.gate.exists()
    (alone.folder / "mirror").touch()
    eventually(lambda: alone.gate.exists())
    alone.loopback.end(process)
    assert alone.result["seconds"]["install"] >= 5


def test_interrupted_dpkg(alone: Member) -> None:
    """Complete an installation that a power cut interrupted, and keep imagegen's files."""
    alone.stand_in("dpkg-query", "exit 1")
    alone.stand_in("dpkg", f": >{alone.folder}/configured")
    alone.stand_in(
        "apt-get",
        f"""[ -e {alone.folder}/configured ] && exit 0
            echo "E: dpkg was interrupted, you must manually run 'dpkg --configure -a'"
            exit 100""",
    )
    alone.configure(install={**PACKAGES, "minimum_version": None})
    run_until(alone, "install")
    assert "dpkg --force-confdef,confold --configure -a" in alone.calls


@pytest.mark.parametrize(
    ("version", "reason"),
    [
        (None, "not installed"),
        ("3.3.25", "3.3.25 is older than 3.4.0"),
        ("3.5.2", "3.5.0 to 3.5.2 corrupt data"),
    ],
)
def test_preinstalled(alone: Member, version: str | None, reason: str) -> None:
    """Reject an image without etcd, or with an unsuitable version."""
    if version:
        alone.stand_in("etcd", f"echo 'etcd Version: {version}'; echo 'Git SHA: Not provided'")
    else:
        (alone.folder / "bin/etcd").unlink()
    assert alone.run().wait(30) == FAILED
    assert (alone.state, alone.result["step"]) == ("failed", "install")
    assert reason in alone.result["reason"]
    assert not alone.gate.exists()


def test_preinstalled_names_the_image(alone: Member) -> None:
    """Describe a wrong image, so that the operator can identify it."""
    alone.stand_in("etcd", "echo 'etcd Version: 3.3.25'")
    record = {"etcd": "3.3.25", "built": "2026-11-23T12:00:00Z"}
    write(alone.root / "etc/imagegen-image.json", json.dumps(record))
    assert alone.run().wait(30) == FAILED
    assert json.dumps(record) in alone.result["reason"]


# --- releases and bundles -------------------------------------------------------------------


@pytest.fixture(scope="session")
def releases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, tuple[Path, str]]:
    """Return archives of real etcd releases with their versions, by minor version."""
    folder = tmp_path_factory.mktemp("releases")
    return {minor: real_archive(folder, minor) for minor in ("3.4", "3.5")}


@pytest.fixture
def bare(alone: Member) -> Member:
    """Return a member without etcd, whose PATH includes the etcd of a future release."""
    (alone.folder / "bin/etcd").unlink()
    (alone.folder / "bin/etcd").symlink_to(alone.root / "usr/local/bin/etcd")
    return alone


def pins(
    path: Path, version: str | None, *, url: str | None = None, **changes: Any
) -> dict[str, Any]:
    """Return the ``install`` section of member.json for one archive."""
    file = {"name": path.name, "architecture": this_machine(), "sha256": sha256(path), **changes}
    if url:
        file["url"] = f"{url}/{path.name}"
    mode = "release" if url else "bundle"
    discs = {} if url else {"discs": ["cidata", "etcd-0123456789a"]}
    return {
        "mode": mode,
        "packages": [],
        "minimum_version": None,
        "version": version,
        **discs,
        "files": [file],
    }


def this_machine() -> str:
    """Return the architecture of this machine, in upstream's terms."""
    return {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]


def called(member: Member) -> str:
    """Return the version to which the member's ``etcd`` link points."""
    program = (member.root / "usr/local/bin/etcd").resolve()
    return program.parent.name


def installs(member: Member) -> None:
    """Run first boot until etcd is installed."""
    (member.folder / "state/result.json").unlink(missing_ok=True)
    process = member.run()
    eventually(lambda: member.result.get("step") not in ("address", "clock", "install", None))
    member.loopback.end(process)


def fails(member: Member) -> str:
    """Run first boot until its installation fails, and return the reason."""
    assert member.run().wait(60) == FAILED
    assert (member.state, member.result["step"]) == ("failed", "install")
    assert not member.gate.exists()
    assert member.result["reason"] in member.console
    assert not (member.root / "opt/etcd/current").is_symlink()
    reason: str = member.result["reason"]
    return reason


@pytest.mark.programs
def test_a_release_is_downloaded_and_linked(
    bare: Member, releases: dict[str, tuple[Path, str]]
) -> None:
    """Download an archive once, keep earlier releases, and link the current one."""
    old, old_version = releases["3.4"]
    new, new_version = releases["3.5"]
    with web_server(old.parent) as url:
        bare.configure(install=pins(old, old_version, url=url))
        installs(bare)
        assert called(bare) == old_version
        assert old.name in bare.console
        bare.configure(install=pins(new, new_version, url=url))
        installs(bare)
    assert called(bare) == new_version
    installed = {path.name for path in (bare.root / "opt/etcd").iterdir()}
    assert installed == {old_version, new_version, "current"}
    assert not list((bare.folder / "state/bundle").iterdir())
    # The web server has stopped: an installed release is not downloaded again.
    bare.configure(install=pins(old, old_version, url=url))
    installs(bare)
    assert called(bare) == old_version
    assert not (bare.root / "usr/local/bin/etcdutl").exists()
    for program in ("etcd", "etcdctl"):
        link = bare.root / "usr/local/bin" / program
        assert stat.S_IMODE(link.stat().st_mode) == 0o755


@pytest.fixture
def other_cpu(tmp_path: Path) -> Path:
    """Return an archive with programs for another CPU than its name says."""
    (tmp_path / "other").mkdir()
    machine = {"amd64": 183, "arm64": 62}[this_machine()]
    programs = {"etcd": elf(machine), "etcdctl": elf(machine)}
    return archive(tmp_path / "other", "3.4.23", programs, this_machine())


FAULTS = {
    "other": "has SHA-256",
    "truncated": "has SHA-256",
    "cpu": "Exec format error",
    "version": "contains etcd 3.4",
    "no archive": "cannot unpack",
    "no etcd": "/etcd",
}


@pytest.mark.programs
@pytest.mark.parametrize("way", ["release", "bundle"])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_wrong_release_is_rejected(
    bare: Member,
    releases: dict[str, tuple[Path, str]],
    other_cpu: Path,
    tmp_path: Path,
    fault: str,
    way: str,
) -> None:
    """Stop before etcd starts, report the reason, and continue with the right archive."""
    right, version = releases["3.4"]
    place = tmp_path / "place"
    place.mkdir()
    served = place / right.name
    pinned, claimed = right, version
    if fault == "other":
        served.write_bytes(releases["3.5"][0].read_bytes())
    elif fault == "truncated":
        served.write_bytes(right.read_bytes()[:-1000])
    elif fault == "version":
        claimed = "3.4.99"
        programs = {"etcd": Path(require_program("etcd-3.4")).read_bytes()}
        pinned = served = archive(place, claimed, programs)
    else:
        if fault == "no archive":
            served.write_bytes(b"<html>Welcome to our network</html>")
        elif fault == "no etcd":
            archive(place, version, {"etcdctl": elf()})
        else:
            served.write_bytes(other_cpu.read_bytes())
        pinned = served  # the wrong archive has been pinned
    with web_server(place) as web:
        url = web if way == "release" else None
        bare.configure(install=pins(pinned, claimed, url=url))
        if not url:
            attach(bare, place, "cidata")
        reason = fails(bare)
        assert FAULTS[fault] in reason
        assert claimed in reason
        # Correct the error: replace the file, or the digest in the spec.
        served.unlink()
        (place / right.name).write_bytes(right.read_bytes())
        bare.configure(install=pins(right, version, url=url))
        installs(bare)
    assert called(bare) == version


@pytest.mark.slow
def test_the_digest_is_in_the_reason(
    bare: Member, releases: dict[str, tuple[Path, str]], tmp_path: Path
) -> None:
    """Report both digests and the size, so that the operator can identify the wrong file."""
    right, version = releases["3.4"]
    (tmp_path / right.name).write_bytes(b"short")
    with web_server(tmp_path) as url:
        bare.configure(install=pins(right, version, url=url))
        reason = fails(bare)
    assert sha256(tmp_path / right.name) in reason
    assert sha256(right) in reason
    assert "5 bytes" in reason
    assert bare.result["hint"]


@pytest.mark.programs
def test_a_release_that_is_not_available_yet(
    bare: Member, releases: dict[str, tuple[Path, str]], tmp_path: Path
) -> None:
    """Retry until the archive is available."""
    right, version = releases["3.4"]
    with web_server(tmp_path) as url:
        bare.configure(install=pins(right, version, url=url))
        process = bare.run()
        eventually(lambda: "404" in bare.result.get("reason", ""))
        assert (bare.state, bare.result["step"]) == ("installing", "install")
        assert right.name in bare.result["reason"]
        assert not bare.gate.exists()
        (tmp_path / right.name).write_bytes(right.read_bytes())
        eventually(lambda: bare.gate.exists())
        bare.loopback.end(process)
    assert called(bare) == version


@pytest.mark.programs
def test_an_interrupted_download(bare: Member, releases: dict[str, tuple[Path, str]]) -> None:
    """Treat an interrupted download as a temporary error, not as a wrong file."""
    right, version = releases["3.4"]
    data = right.read_bytes()
    sent = iter([data[:5000], data])
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            for body in sent:
                connection, _ = server.accept()
                with connection:
                    connection.recv(4096)
                    connection.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n" % len(data))
                    connection.sendall(body)

        threading.Thread(target=serve, daemon=True).start()
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        bare.configure(install=pins(right, version, url=url))
        process = bare.run()
        eventually(lambda: f" 5000 of {len(data)} bytes" in bare.result.get("reason", ""))
        eventually(lambda: bare.gate.exists())
        bare.loopback.end(process)
    assert called(bare) == version


def test_a_download_through_a_proxy(bare: Member, releases: dict[str, tuple[Path, str]]) -> None:
    """Send the whole URL to the proxy, because the member cannot resolve the host name."""
    right, version = releases["3.4"]
    data, requests = right.read_bytes(), []
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                requests.append(connection.recv(4096))
                connection.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n" % len(data))
                connection.sendall(data)

        threading.Thread(target=serve, daemon=True).start()
        proxy = f"http://127.0.0.1:{server.getsockname()[1]}"
        bare.configure(install=pins(right, version, url="http://etcd.invalid", proxy=proxy))
        installs(bare)
    assert requests[0].startswith(f"GET http://etcd.invalid/{right.name} ".encode())
    assert called(bare) == version


def test_no_release_for_this_machine(bare: Member, releases: dict[str, tuple[Path, str]]) -> None:
    """Do not download an archive for another CPU."""
    path, version = releases["3.4"]
    foreign = {"amd64": "arm64", "arm64": "amd64"}[this_machine()]
    bare.configure(install=pins(path, version, url="http://192.0.2.1", architecture=foreign))
    reason = fails(bare)
    assert f" {this_machine()}" in reason
    assert path.name in reason


@pytest.mark.programs
def test_a_bundle_on_a_disk(
    bare: Member, releases: dict[str, tuple[Path, str]], tmp_path: Path
) -> None:
    """Search all disks for the bundle until one has it: the seed, or a separate disk."""
    right, version = releases["3.4"]
    bare.configure(install=pins(right, version))
    process = bare.run()
    eventually(lambda: "no disk labelled" in bare.result.get("reason", ""))
    assert bare.state == "installing"
    (tmp_path / "seed").mkdir()
    (tmp_path / "seed/user-data").touch()
    attach(bare, tmp_path / "seed", "cidata")
    eventually(lambda: f"{right.name}: no such file" in bare.result["reason"])
    (tmp_path / "seed" / right.name).write_bytes(right.read_bytes())
    eventually(lambda: bare.gate.exists())
    bare.loopback.end(process)
    assert called(bare) == version
    assert f"umount {bare.folder}/state/disk" in bare.calls


@pytest.fixture
def disc(tmp_path: Path) -> Path:
    """Return a folder with the content of a bundle disk."""
    (tmp_path / "disc").mkdir()
    return tmp_path / "disc"


def test_packages_in_a_bundle(alone: Member, disc: Path) -> None:
    """Pass all packages to apt at once, after checking their digests, and without an update."""
    names = ("etcd-server_3.5.16-4_amd64.deb", "etcd-client_3.5.16-4_amd64.deb")
    for name in names:
        (disc / name).write_text(name)
    install = pins(disc / names[0], None, package="etcd-server=3.5.16-4")
    [more] = pins(disc / names[1], None, package="etcd-client=3.5.16-4")["files"]
    install["files"].append(more)
    alone.configure(install=install)
    alone.stand_in("dpkg-query", "exit 1")
    alone.stand_in("apt-get", "exit 0")
    attach(alone, disc, "etcd-0123456789a")
    (disc / names[1]).write_text("another")
    assert names[1] in fails(alone)
    assert not [call for call in alone.calls if call.startswith("apt-get")]

    (disc / names[1]).write_text(names[1])
    installs(alone)
    [call] = [call for call in alone.calls if call.startswith("apt-get")]
    paths = " ".join(f"{alone.folder}/state/bundle/{name}" for name in sorted(names))
    assert call.endswith(paths)
    assert not list((alone.folder / "state/bundle").iterdir())

    dpkg(alone, "3.5.16-4")
    installs(alone)
    assert len([call for call in alone.calls if call.startswith("apt-get")]) == 1


def test_a_bundle_with_a_missing_package(alone: Member, disc: Path) -> None:
    """Report apt's error, because a missing package will not appear in the bundle by itself."""
    package = disc / "etcd-server_3.5.16-4_amd64.deb"
    package.touch()
    alone.configure(install=pins(package, None, package="etcd-server=3.5.16-4"))
    alone.stand_in("dpkg-query", "exit 1")
    alone.stand_in("apt-get", "echo 'E: Unable to correct problems'; exit 100")
    attach(alone, disc, "cidata")
    assert fails(alone) == "E: Unable to correct problems"
    assert "bundle" in alone.result["hint"]


def test_a_release_needs_a_new_user(bare: Member, releases: dict[str, tuple[Path, str]]) -> None:
    """Create etcd's user, because no package does so."""
    path, version = releases["3.4"]
    bare.stand_in("useradd", "echo 'useradd: cannot lock /etc/passwd' >&2; exit 1")
    with web_server(path.parent) as url:
        bare.configure(install=pins(path, version, url=url), owner="imagegen-nobody")
        assert "cannot lock" in fails(bare)
    [call] = [call for call in bare.calls if call.startswith("useradd")]
    assert "--system" in call
    assert "--home-dir /var/lib/etcd" in call
    assert call.endswith(" imagegen-nobody")


def test_fetch_does_not_change_the_running_release(
    bare: Member, releases: dict[str, tuple[Path, str]]
) -> None:
    """Install the new release next to the running one, and leave the link unchanged."""
    old, old_version = releases["3.4"]
    new, new_version = releases["3.5"]
    with web_server(old.parent) as url:
        bare.configure(install=pins(old, old_version, url=url))
        installs(bare)
        before = bare.result
        state = {name: str(bare.folder / "upgrade" / name) for name in ("finished", "gate")}
        bare.configure(
            install=pins(new, new_version, url=url), state_dir=str(bare.folder / "upgrade"), **state
        )
        previous = os.umask(0o077)  # as in apply.sh
        try:
            assert bare.loopback.spawn(bare.firstboot("fetch"), bare).wait(60) == 0
        finally:
            os.umask(previous)
    assert called(bare) == old_version
    home = bare.root / "opt/etcd" / new_version
    # etcd's user can run it.
    assert [stat.S_IMODE(path.stat().st_mode) for path in (home, home / "etcd")] == [0o755] * 2
    assert bare.result == before


def test_preinstalled_for_another_cpu(alone: Member) -> None:
    """Report an image whose etcd is built for another CPU."""
    (alone.folder / "bin/etcd").write_bytes(elf(183 if this_machine() == "amd64" else 62))
    assert alone.run().wait(30) == FAILED
    assert (alone.state, alone.result["step"]) == ("failed", "install")
    assert not_prose("Exec format error") in alone.result["reason"]
    assert "CPU" in alone.result["hint"]
    assert not alone.gate.exists()


@pytest.fixture
def disk(alone: Member) -> Path:
    """Return a blank data disk; a file is enough for wipefs and mkfs."""
    device = alone.folder / "disk"
    device.write_bytes(bytes(4 << 20))
    alone.configure(
        data_disk={
            "device": str(device),
            "label": "etcd-data",
            "filesystem": "ext4",
            "mount_point": str(alone.folder / "mnt"),
            "unit": "var-lib-etcd.mount",
        }
    )
    alone.bring("wipefs")
    return device


def test_blank_data_disk_is_formatted_once(alone: Member, disk: Path) -> None:
    """Format a blank disk once, and only mount it afterwards."""
    alone.bring("mkfs.ext4")
    run_until(alone, "data_disk")
    formatted = disk.read_bytes()
    assert formatted[0x438:0x43A] == b"\x53\xef"
    assert b"etcd-data" in formatted[0x400:0x800]
    assert "systemctl start var-lib-etcd.mount" in alone.calls
    (alone.folder / "bin/mkfs.ext4").unlink()
    run_until(alone, "data_disk")
    assert disk.read_bytes() == formatted


@pytest.mark.parametrize(
    ("program", "arguments", "found"),
    [
        ("mkswap", (), "swap"),
        ("mkfs.ext4", ("-q", "-L", "photos"), "ext4 photos"),
    ],
)
def test_a_disk_with_other_data_is_not_changed(
    alone: Member, disk: Path, program: str, arguments: tuple[str, ...], found: str
) -> None:
    """Stop before writing to a disk with other content, and name the content."""
    alone.loopback.spawn([require_program(program), *arguments, str(disk)], alone).wait(30)
    before = disk.read_bytes()
    assert alone.run().wait(30) == FAILED
    assert (alone.state, alone.result["step"]) == ("failed", "data_disk")
    assert alone.result["reason"].endswith(f" {found}")
    assert disk.read_bytes() == before
    assert not alone.data.exists()
    assert not alone.gate.exists()


def test_data_without_a_signature(alone: Member, disk: Path) -> None:
    """Do not format a disk that has data without a signature; the hint can erase it."""
    with tarfile.open(disk, "w") as archive:
        archive.add(__file__, "firstboot.py")
    data = disk.read_bytes()
    for content in (data + bytes(4 << 20), bytes(3 << 20) + b"x" * (1 << 20)):
        disk.write_bytes(content)
        assert alone.run().wait(30) == FAILED
        assert (alone.state, alone.result["step"]) == ("failed", "data_disk")
        assert "without a signature" in alone.result["reason"]
        assert disk.read_bytes() == content
    _, _, erase = alone.result["hint"].partition(": ")
    alone.bring("mkfs.ext4")
    subprocess.run(erase, shell=True, env={"PATH": alone.path}, check=True, timeout=60)
    run_until(alone, "data_disk")
    assert "systemctl start var-lib-etcd.mount" in alone.calls


def test_formatting_interrupted_by_a_power_cut(alone: Member, disk: Path) -> None:
    """Format the disk again if a power cut interrupted the first attempt."""
    alone.stand_in("mkfs.ext4", "kill -9 $PPID")
    assert alone.run().wait(30) == -signal.SIGKILL
    (alone.folder / "bin/mkfs.ext4").unlink()
    alone.bring("mkfs.ext4")
    disk.write_bytes(b"half" + bytes(4 << 20))
    run_until(alone, "data_disk")
    assert disk.read_bytes()[0x438:0x43A] == b"\x53\xef"
    # Another disk is checked again.
    disk.write_bytes(b"half" + bytes(4 << 20))
    assert alone.run().wait(30) == FAILED


@pytest.mark.parametrize(
    ("device", "following"),
    [("nvme1n1", "nvme2n1"), ("nvme9n1", "nvme10n1"), ("sdb", "sdc"), ("xvdf", "xvdg")],
)
def test_the_disk_with_the_keys_is_skipped(
    alone: Member, disk: Path, device: str, following: str
) -> None:
    """On EC2, the disk with the keys can have the name that the data disk had before."""
    keys, data = disk.with_name(device), disk.with_name(following)
    # An ISO 9660 image needs only its volume descriptor to be recognised.
    descriptor = b"\x01CD001\x01\0" + bytes(32) + b"KEYS-1".ljust(32)
    keys.write_bytes(bytes(0x8000) + descriptor + bytes(1 << 20))
    before = keys.read_bytes()
    disk.rename(data)
    config = json.loads(alone.config_path.read_text())["data_disk"]
    alone.configure(data_disk=config | {"device": str(keys), "skip": "KEYS-1"})
    alone.bring("mkfs.ext4")
    run_until(alone, "data_disk")
    assert data.read_bytes()[0x438:0x43A] == b"\x53\xef"
    assert keys.read_bytes() == before


def test_missing_data_disk(alone: Member, disk: Path) -> None:
    """Wait for the data disk, because etcd must not start on the root disk."""
    disk.rename(aside := disk.with_name("aside"))
    alone.bring("mkfs.ext4")
    process = alone.run()
    eventually(lambda: str(disk) in alone.result.get("reason", ""))
    assert (alone.state, alone.result["step"]) == ("waiting", "data_disk")
    assert not alone.data.exists()
    assert not alone.gate.exists()
    aside.rename(disk)
    eventually(alone.gate.exists)
    alone.loopback.end(process)


def test_unmounted_data_disk_at_a_later_boot(alone: Member, disk: Path) -> None:
    """Ignore data in the mount point while the data disk is not mounted."""
    (alone.data / "member/wal").mkdir(parents=True)
    (alone.data / "member/wal/0-0.wal").touch()
    assert alone.start_check() == FAILED
    assert alone.state == "failed"
    assert "not mounted" in alone.result["reason"]


def test_etcds_user_owns_keys_and_directories(alone: Member) -> None:
    """Make keys readable only for etcd, and close the data directory to other users."""
    run_until(alone, "hand_over")
    assert stat.S_IMODE((alone.folder / "pki/peer-key.pem").stat().st_mode) == 0o400
    assert stat.S_IMODE(alone.data.stat().st_mode) == 0o700


LABEL = "keys-0123456789a"


@pytest.fixture
def keyless(alone: Member) -> Path:
    """Return a folder with the keys of a member whose user-data has none."""
    aside = alone.folder / "aside"
    aside.mkdir()
    for key in (alone.folder / "pki").glob("*-key.pem"):
        key.rename(aside / key.name)
    return aside


def waits_with(member: Member, secrets: str, **changes: Any) -> dict[str, Any]:
    """Configure the source of the keys, run first boot without them, and return its result."""
    disk = LABEL if secrets == "split" else None
    keys = {"secrets": secrets, "disk": disk, "unit": "imagegen-keys.path"}
    member.configure(keys=keys, **changes)
    assert member.run().wait(30) == 0
    assert (member.state, member.result["step"]) == ("waiting", "keys")
    assert "systemctl start --no-block imagegen-keys.path" in member.calls
    assert not member.gate.exists()
    return member.result


def attach(member: Member, folder: Path, label: str = LABEL) -> None:
    """Attach a disk with the content of a folder."""
    (member.root / "dev/disk/by-label").mkdir(parents=True, exist_ok=True)
    (member.root / "dev/disk/by-label" / label).touch()
    for name in ("cp", "rm"):
        if not (member.folder / "bin" / name).exists():
            member.bring(name)
    member.stand_in("mount", f'[ "$1 $2" = "-o ro,nosuid,nodev,noexec" ] && cp {folder}/* "$4"')
    member.stand_in("umount", 'rm -f "$1"/*')


def test_keys_from_a_disk(alone: Member, keyless: Path) -> None:
    """End first boot until the disk is attached, copy the keys, and ask to detach it."""
    result = waits_with(alone, "split")
    assert LABEL in result["reason"]
    assert "keys.iso" in result["hint"]
    attach(alone, keyless)
    run_until(alone, "hand_over")
    for key in keyless.iterdir():
        copy = alone.folder / "pki" / key.name
        assert copy.read_bytes() == key.read_bytes()
        assert stat.S_IMODE(copy.stat().st_mode) == 0o400
    assert [line for line in alone.console.splitlines() if f"from {LABEL} (detach" in line]
    assert alone.calls.index(f"umount {alone.folder}/state/keys") < alone.calls.index(
        "systemctl stop imagegen-keys.path"
    )
    assert not list((alone.folder / "state/keys").iterdir())


@pytest.mark.programs
@pytest.mark.parametrize("secrets", ["split", "external"])
def test_the_key_for_tokens_arrives_with_the_others(
    alone: Member, keyless: Path, secrets: str
) -> None:
    """Copy it from the disk, or wait until the operator has copied it too."""
    pki = alone.folder / "pki"
    names = ("jwt-key.pem", "server-key.pem", "peer-key.pem")
    key = (keyless / "peer-key.pem").read_text()
    (keyless / "jwt-key.pem").write_text(key)
    owned = [{"path": str(pki / name), "mode": "0400"} for name in names]
    waits_with(alone, secrets, owned=owned)
    if secrets == "split":
        attach(alone, keyless)
        run_until(alone, "hand_over")
    else:
        for name in names[1:]:
            (pki / name).write_bytes((keyless / name).read_bytes())
        process = alone.run()
        eventually(lambda: "jwt-key.pem" in alone.result.get("reason", ""))
        (pki / "jwt-key.pem").write_text(key)
        eventually(lambda: alone.result["step"] == "follow")
        alone.loopback.end(process)
    assert (pki / "jwt-key.pem").read_text() == key
    assert stat.S_IMODE((pki / "jwt-key.pem").stat().st_mode) == 0o400


@pytest.mark.parametrize("problem", ["", "does not match"])
def test_backup_secrets_from_a_disk(
    firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, problem: str
) -> None:
    """Copy them next to the configuration, but only from the disk with the right keys."""
    monkeypatch.setattr(firstboot, "run_program", lambda *_: (0, ""))
    monkeypatch.setattr(firstboot, "check_keys", lambda _: problem)
    monkeypatch.setattr(firstboot, "CONFIG", str(tmp_path / "member.json"))
    disk = tmp_path / "disk"
    disk.mkdir()
    (disk / "backup-password").write_text("correct horse\n")
    (disk / "key.pem").write_text("key\n")
    assert firstboot.copy_keys(tmp_path / "sr0", [("", tmp_path / "key.pem")], disk) == problem
    copy = tmp_path / "backup-password"
    assert copy.exists() == (not problem)
    assert problem or stat.S_IMODE(copy.stat().st_mode) == 0o600


def test_keys_that_do_not_match(alone: Member, keyless: Path, tmp_path: Path) -> None:
    """Copy no key if one of them does not match, and continue with the right disk."""
    waits_with(alone, "split")
    wrong = tmp_path / "wrong"
    wrong.mkdir()
    server = (keyless / "server-key.pem").read_bytes()
    (wrong / "server-key.pem").write_bytes(server)
    (wrong / "peer-key.pem").write_bytes(server)
    attach(alone, wrong)
    process = alone.run()
    eventually(lambda: "peer-key.pem does not match" in alone.result.get("reason", ""))
    assert not list((alone.folder / "pki").glob("*-key.pem"))
    attach(alone, keyless)
    eventually(lambda: alone.result["step"] == "follow")
    alone.loopback.end(process)


def test_disk_that_cannot_be_mounted(alone: Member, keyless: Path) -> None:
    """Report the error message of mount."""
    waits_with(alone, "split")
    attach(alone, keyless)
    alone.stand_in("mount", "echo 'mount: wrong fs type' >&2; exit 32")
    process = alone.run()
    eventually(lambda: not_prose("wrong fs type") in alone.result.get("reason", ""))
    alone.loopback.end(process)


@pytest.mark.programs
def test_keys_copied_by_the_operator(alone: Member, keyless: Path) -> None:
    """End first boot until a key exists, and then report problems until all keys match."""
    result = waits_with(alone, "external")
    pki = alone.folder / "pki"
    assert f"{pki}/server-key.pem" in result["reason"]
    (pki / "server-key.pem").write_bytes((keyless / "server-key.pem").read_bytes())
    process = alone.run()
    eventually(lambda: f"{pki}/peer-key.pem is missing" in alone.result["reason"])
    (pki / "peer-key.pem").write_text("nonsense")
    eventually(lambda: f"{pki}/peer-key.pem does not match" in alone.result["reason"])
    (pki / "peer-key.pem").write_bytes((keyless / "peer-key.pem").read_bytes())
    eventually(lambda: alone.result["step"] == "follow")
    assert "systemctl stop imagegen-keys.path" in alone.calls
    alone.loopback.end(process)


@pytest.mark.skipif(os.getuid() != 0, reason="only root can give files away")
def test_a_data_disk_from_an_earlier_machine(alone: Member) -> None:
    """Give all data to etcd's user, whose ID may differ from that on the old machine."""
    wal = alone.data / "member/wal/0-0.wal"
    wal.parent.mkdir(parents=True)
    wal.touch()
    for path in (alone.data, *alone.data.rglob("*")):
        os.chown(path, 12345, 12345)
    run_until(alone, "hand_over")
    assert {p.stat().st_uid for p in (alone.data, *alone.data.rglob("*"))} == {0}


@pytest.mark.parametrize(
    ("unit", "gate", "verbs"),
    [
        ({}, False, ["daemon-reload", "start", "status"]),
        ({"UnitFileState": "disabled"}, False, ["daemon-reload", "enable", "start", "status"]),
        ({"ActiveState": "failed"}, True, ["daemon-reload", "start", "status"]),
        ({"ActiveState": "active"}, True, []),
        # It was started before the gate was open, and so without imagegen's settings.
        ({"ActiveState": "active"}, False, ["stop", "daemon-reload", "start", "status"]),
    ],
)
def test_start(alone: Member, unit: dict[str, str], gate: bool, verbs: list[str]) -> None:
    alone.unit(**unit)
    if gate:
        alone.gate.parent.mkdir()
        alone.gate.touch()
    run_until(alone, "start")
    called = [call.split()[1] for call in alone.calls if call.startswith("systemctl")]
    assert [verb for verb in called if verb not in ("show", "is-enabled")] == verbs
    assert alone.gate.exists()


def test_a_program_without_optional_modules(alone: Member) -> None:
    """Run the program without the modules that only some members need."""
    alone.program.write_text(join_program("firstboot", frozenset()))
    alone.loopback.form(alone)
    alone.unit(ActiveState="active")
    assert alone.run().wait(30) == 0
    assert alone.state == "healthy"
    assert alone.start_check() == 0


def test_masked_unit(alone: Member) -> None:
    """Do not start a masked unit."""
    alone.unit(LoadState="masked")
    assert alone.run().wait(30) == FAILED
    assert (alone.state, alone.result["step"]) == ("failed", "start")
    assert "masked" in alone.result["reason"]
    assert not alone.gate.exists()


def test_a_failing_etcd_is_reported(alone: Member) -> None:
    """Report the state of the unit, and continue to wait."""
    alone.unit(ActiveState="failed", Result="exit-code", ExecMainStatus="1")
    process = alone.run()
    eventually(lambda: "exit-code, exit status 1" in alone.result.get("reason", ""))
    assert alone.state == "starting"
    assert process.poll() is None


def test_healthy_in_the_wrong_cluster(alone: Member) -> None:
    """Fail if the cluster has another ID, even if it is healthy."""
    alone.loopback.form(alone)
    cluster_id = f"{alone.loopback.cluster_id:x}"
    alone.configure(cluster_id="cdf818194e3a8c32")
    alone.unit(ActiveState="active")
    assert alone.run().wait(30) == FAILED
    assert (alone.state, alone.result["step"]) == ("failed", "follow")
    assert cluster_id in alone.result["reason"]
    assert not alone.finished.exists()


def test_a_refusal_is_not_overwritten(
    alone: Member, firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Keep a refusal if another report is written at the same time."""
    alone.configure()
    config = json.loads(alone.config_path.read_text())
    follower = threading.Thread(
        target=firstboot.Progress(config, "follow").report, args=("starting", "etcd is activating")
    )
    write_file = firstboot.write_file

    def write_slowly(path: Path, text: str) -> None:
        write_file(path, text)
        if '"refused"' in text:
            follower.start()
            time.sleep(0.3)

    monkeypatch.setattr(firstboot, "write_file", write_slowly)
    firstboot.Progress(config, "start-check").report("refused", "no", final=True)
    follower.join(10)
    assert alone.state == "refused"
    assert "activating" not in alone.console


def test_a_full_disk(alone: Member, firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    """Print each reason once, even if the result cannot be written."""

    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(firstboot, "write_file", fail)
    progress = firstboot.Progress(json.loads(alone.config_path.read_text()), "snapshot")
    for reason in ("no room", "no room", "no snapshot"):
        progress.report("waiting", reason)
    assert alone.console.splitlines() == [
        f"imagegen: {alone.name}: waiting: no room",
        f"imagegen: {alone.name}: waiting: no snapshot",
    ]


KEY = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIA==\n-----END PRIVATE KEY-----\n"
INSTANCE = "var/lib/cloud/instances/i-1"


@pytest.fixture
def guest_files(alone: Member) -> dict[str, bool]:
    """Return files on a member after cloud-init, with whether `scrub` keeps them."""
    files = {
        f"{INSTANCE}/user-data.txt": (KEY, False),
        f"{INSTANCE}/user-data.txt.i": (KEY, False),
        f"{INSTANCE}/cloud-config.txt": (KEY, False),
        f"{INSTANCE}/obj.pkl": ("compressed, for all we know", False),
        f"{INSTANCE}/scripts/part-001": (f"#!/bin/sh\ncat <<K\n{KEY}K\n", False),
        f"{INSTANCE}/sem/config_runcmd": ("once", True),
        f"{INSTANCE}/datasource": ("DataSourceNoCloud: [seed=/dev/sr0]", True),
        "var/lib/cloud/seed/nocloud/user-data": (KEY, False),
        "var/lib/cloud/data/instance-id": ("i-1", True),
        "run/cloud-init/combined-cloud-config.json": (json.dumps(KEY), False),
        "run/cloud-init/status.json": ("{}", True),
        "etc/etcd/peer-key.pem": (KEY, True),
        "etc/ssh/ssh_host_ed25519_key": (KEY, True),
    }
    for path, (text, _) in files.items():
        write(alone.root / path, text)
    (alone.root / "etc/cloud").mkdir()
    (alone.root / "var/lib/cloud/instance").symlink_to("instances/i-1")
    return {path: spared for path, (_, spared) in files.items()}


def test_keep(alone: Member, guest_files: dict[str, bool]) -> None:
    """Leave all files of cloud-init unchanged with `after_boot: keep`."""
    write(alone.root / "run/cloud-init/result.json", "{}")
    (alone.root / "etc/cloud/cloud.cfg.d").mkdir()
    alone.loopback.form(alone)
    alone.unit(ActiveState="active")
    assert alone.run().wait(30) == 0
    assert all((alone.root / path).exists() for path in guest_files)
    assert not (alone.root / "etc/cloud/cloud-init.disabled").exists()


@pytest.mark.programs
def test_scrub(alone: Member, guest_files: dict[str, bool], job) -> None:
    """Wait until cloud-init has finished, then remove its copies of the keys and disable it."""
    (alone.root / "etc/cloud/cloud.cfg.d").mkdir()
    alone.configure(after_boot="scrub")
    alone.loopback.form(alone)
    alone.unit(ActiveState="active")
    process = alone.run()
    eventually(lambda: alone.result.get("step") == "scrub")
    assert alone.state == "waiting"
    assert all((alone.root / path).exists() for path in guest_files)

    write(alone.root / "run/cloud-init/result.json", "{}")
    assert process.wait(30) == 0
    assert (alone.state, alone.result["step"]) == ("healthy", "scrub")
    assert "detach the seed" in alone.result["hint"]
    remaining = {path for path in guest_files if (alone.root / path).exists()}
    assert remaining == {path for path, spared in guest_files.items() if spared}
    assert (alone.root / "etc/cloud/cloud-init.disabled").exists()


@pytest.mark.programs
def test_scrub_continues_after_a_power_cut(alone: Member, guest_files: dict[str, bool]) -> None:
    """Do not wait for cloud-init at the next boot, when it is already disabled."""
    (alone.root / "etc/cloud/cloud.cfg.d").mkdir()
    write(alone.root / "etc/cloud/cloud-init.disabled", "")
    alone.configure(after_boot="scrub")
    alone.loopback.form(alone)
    alone.unit(ActiveState="active")
    assert alone.run().wait(30) == 0
    remaining = {path for path in guest_files if (alone.root / path).exists()}
    assert remaining == {path for path, spared in guest_files.items() if spared}


# --- start check ----------------------------------------------------------------------------


def test_a_cluster_of_one_starts_at_once(alone: Member) -> None:
    assert alone.start_check() == 0


def test_no_other_member_is_reachable(loopback: Loopback) -> None:
    """Report the missing members with their errors, and stop quickly when systemd asks."""
    member = loopback.members[0]
    check = member.wait_at_start_check()
    reason = member.result["reason"]
    assert reason.startswith("waiting for icc-etcd-2, icc-etcd-3; ")
    errors = "icc-etcd-2: Connection refused; icc-etcd-3: Connection refused"
    eventually(lambda: errors in member.result["reason"])
    assert check.poll() is None
    check.terminate()
    assert check.wait(30) != 0
    assert member.state == "waiting"


def test_the_peer_port_is_in_use(loopback: Loopback) -> None:
    """Report that the peer port is in use, and answer when it is free."""
    member = loopback.members[0]
    with socket.create_server((member.address, 2380)):
        member.wait_at_start_check()
        assert f"{member.address} port 2380" in member.result["reason"]
    eventually(lambda: "port 2380" not in member.result["reason"])


def test_bootstrap_until(loopback: Loopback) -> None:
    """Do not bootstrap after the deadline, but join a running cluster."""
    late, *founders = loopback.members
    for member in loopback.members:
        member.configure(bootstrap_until="2020-01-01T00:00:00+00:00")
    check = late.wait_at_start_check()
    waiting = founders[0].wait_at_start_check()
    assert "bootstrap deadline 2020-01-01" in late.result["reason"]
    eventually(lambda: "icc-etcd-2: has no data" in late.result["reason"])
    loopback.end(waiting)
    loopback.form(*founders)
    assert check.wait(30) == 0


def test_a_cluster_of_one_respects_the_bootstrap_deadline(
    alone: Member, firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Wait after the deadline, because no other member could know that this one was healthy."""
    alone.configure(bootstrap_until="2020-01-01T00:00:00+00:00")
    check = alone.wait_at_start_check()
    assert alone.state == "waiting"
    assert time.strftime("%Y-%m-%d", time.gmtime()) in alone.result["reason"]
    assert "snapshot" in alone.result["hint"]
    assert check.poll() is None
    # The clock was wrong, and has been corrected.
    config = json.loads(alone.config_path.read_text())
    in_time = iter([False, True])
    monkeypatch.setattr(firstboot, "may_bootstrap", lambda _: next(in_time))
    firstboot.bootstrap_alone(config, firstboot.Progress(config, "start-check"))


def test_a_refused_member_continues_to_answer(loopback: Loopback) -> None:
    """Continue to answer "no data" until data returns, because others may need this answer."""
    member, asker, _ = loopback.members
    member.finished.parent.mkdir()
    member.finished.write_text("healthy\n")
    assert member.start_check() == REFUSED
    assert member.state == "refused"
    assert not member.finished.exists()
    assert "systemctl start --no-block imagegen-firstboot.service" in member.calls
    member.run()

    def answer() -> dict[str, Any]:
        with suppress(OSError):
            return asker.ask(f"{member.peer_url}/members")[0]
        return {}

    assert eventually(answer)["refused"] == member.result["reason"]
    assert member.state == "refused"
    write(member.data / "member/wal/0-0.wal", "")
    eventually(lambda: member.state != "refused")
    eventually(lambda: not answer())


def test_a_healthy_member_that_lost_its_data(loopback: Loopback) -> None:
    """Refuse a member that was healthy here before, without asking the others."""
    member = loopback.members[0]
    member.finished.parent.mkdir()
    member.finished.write_text("healthy\n")
    assert member.start_check() == REFUSED
    assert member.state == "refused"


def test_new_generation_starts_over(loopback: Loopback) -> None:
    """Ignore the result of an earlier instance-id."""
    member = loopback.members[0]
    member.finished.parent.mkdir()
    member.finished.touch()
    assert member.start_check() == REFUSED
    member.configure(instance_id="i-2", finished=str(member.folder / "state/finished-i-2"))
    loopback.spawn(member.firstboot("start-check"), member)
    eventually(lambda: (member.state, member.result["instance_id"]) == ("waiting", "i-2"))


def test_only_members_are_answered(loopback: Loopback, tmp_path: Path) -> None:
    """Answer only callers with a certificate of the peer CA."""
    member, asker, _ = loopback.members
    member.wait_at_start_check()
    url = f"{member.peer_url}/members"
    answer, _ = asker.ask(url)
    assert answer == {
        "waiting": True,
        "cluster_id": f"{loopback.cluster_id:x}",
        "member_id": f"{member.member_id:x}",
    }
    stranger = Authority(tmp_path, "stranger").issue(tmp_path / "stranger", asker.address)
    for credential in (None, stranger):
        with pytest.raises(OSError, match=r"(?i)alert|reset|closed|EOF"):
            https(url, loopback.peer_ca.path, credential)


@pytest.mark.parametrize(
    ("listens", "reached"), [("::1", "::1"), ("0.0.0.0", "::1"), ("::", "127.0.0.1")]
)
def test_ipv6(listens: str, reached: str, loopback: Loopback) -> None:
    """Listen in both address families if the address is a wildcard, as etcd does."""
    if not socket.has_ipv6:
        pytest.skip("no IPv6")
    first, second, _ = loopback.members
    host = f"[{reached}]" if ":" in reached else reached
    ports = {}
    for member in (first, second):
        loopback.peer_ca.issue(member.folder / "pki/peer", reached)
        with socket.create_server(("::1", 0), family=socket.AF_INET6) as free:
            ports[member.name] = free.getsockname()[1]
    for member, peer in ((first, second), (second, first)):
        member.configure(
            peer_listen=[listens, ports[member.name]],
            others=[
                {
                    "name": peer.name,
                    "member_id": f"{peer.member_id:x}",
                    "peer_url": f"https://{host}:{ports[peer.name]}",
                }
            ],
        )
    checks = [loopback.spawn(member.firstboot("start-check"), member) for member in (first, second)]
    assert [check.wait(20) for check in checks] == [0, 0]


def test_other_clusters_do_not_count(loopback: Loopback, tmp_path: Path) -> None:
    """Ignore peers of another cluster or with another CA, and report the reason."""
    member, _, stranger = loopback.members
    other_cluster = Loopback(tmp_path / "other", size=1)
    (neighbour,) = other_cluster.members
    loopback.peer_ca.issue(neighbour.folder / "pki/peer", neighbour.address)
    other_cluster.peer_ca = loopback.peer_ca
    try:
        neighbour.start_etcd()
        eventually(lambda: neighbour.put("formed", "yes"))
        Authority(tmp_path, "unknown").issue(stranger.folder / "pki/peer", stranger.address)
        stranger.wait_at_start_check()
        member.configure(
            others=[
                {"name": "neighbour", "member_id": "1", "peer_url": neighbour.peer_url},
                {"name": "stranger", "member_id": "2", "peer_url": stranger.peer_url},
            ]
        )
        check = member.wait_at_start_check()
        reason = member.result["reason"]
        assert f"neighbour: belongs to cluster {other_cluster.cluster_id:x}, not " in reason
        assert "stranger: tls: " in reason
        assert check.poll() is None
    finally:
        other_cluster.close()


# --- whole clusters -------------------------------------------------------------------------


def test_first_boot_of_a_cluster(loopback: Loopback) -> None:
    """Wait for the third machine, and report all members of the new cluster as healthy."""
    *early, late = loopback.members
    for member in loopback.members:
        member.bring("etcd", etcd_program())
        member.unit(UnitFileState="disabled", ActiveState="activating")
        (member.folder / "boot").write_text(member.boot_script)
    runs = [member.run() for member in early]
    eventually(lambda: all(m.result.get("step") == "start-check" for m in early))
    runs.append(late.run())
    assert [run.wait(60) for run in runs] == [0, 0, 0]
    for member in loopback.members:
        result = member.result
        assert result["state"] == "healthy"
        assert f"of cluster {loopback.cluster_id:x}, which has 3 members" in result["reason"]
        assert result["uptime_seconds"] > 0
        steps = {"address", "clock", "install", "data_disk", "keys", "hand_over", "start", "follow"}
        assert steps <= result["seconds"].keys()
        assert result["started_at"] <= result["updated_at"]
        assert f"imagegen: {member.name}: healthy: " in member.console.splitlines()[-1]
        assert stat.S_IMODE((member.folder / "state/result.json").stat().st_mode) == 0o644
        assert member.finished.exists()
        # The result is final: another run does not ask or change anything.
        calls = member.calls
        assert member.run().wait(30) == 0
        assert (member.calls, member.result) == (calls, result)


@pytest.mark.programs
def test_any_order(tmp_path: Path) -> None:
    """Form a cluster of five members that start in random order."""
    loopback = Loopback(tmp_path, size=5)
    try:
        seed = random.randrange(1000)
        print(f"order from seed {seed}")
        order = random.Random(seed)
        for member in order.sample(loopback.members, 5):
            member.boot()
            time.sleep(order.uniform(0, 1))
        for member in loopback.members:
            eventually(lambda member=member: member.put("formed", "yes"), seconds=60)
            assert {m["id"] for m in member.ask(f"{member.peer_url}/members")[0]} == {
                m.member_id for m in loopback.members
            }
    finally:
        loopback.close()


def test_acknowledged_write_is_not_lost(loopback: Loopback) -> None:
    """Refuse a wiped member while its peers are down and the lagging one returns first.

    Without the check, these two would form a quorum without the acknowledged write.
    """
    acknowledging, lagging, wiped = loopback.members
    running = loopback.form(*loopback.members)
    loopback.end(running[lagging.name])
    eventually(lambda: acknowledging.put("promise", "kept"))
    loopback.end(running[acknowledging.name], running[wiped.name])
    wiped.wipe()
    boot = wiped.boot()
    eventually(lambda: wiped.state == "waiting")
    lagging.boot()
    assert boot.wait(30) == REFUSED
    assert wiped.state == "refused"
    assert "icc-etcd-2 reports" in wiped.result["reason"]
    assert not wiped.data.exists()
    acknowledging.boot()
    assert eventually(lambda: lagging.put("later", "x") and lagging.get("promise")) == "kept"


def waits_for(member: Member, other: Member) -> bool:
    """Tell whether a member is waiting only for one other member."""
    return member.result.get("reason", "").startswith(f"waiting for {other.name}; ")


@pytest.mark.parametrize("etcd", ["3.4", "3.5", "3.7"])
def test_a_member_without_data_is_not_enough(loopback: Loopback, etcd: str) -> None:
    """Wait for the member with the data if the others are wiped or have never started.

    The two could form a quorum, but it would lack the acknowledged write.
    """
    loopback.etcd = etcd
    keeps, wiped, away = loopback.members
    running = loopback.form(keeps, wiped)
    assert keeps.put("promise", "kept")
    loopback.end(*running.values())
    wiped.wipe()
    boots = [wiped.boot(), away.boot()]
    for member in (wiped, away):
        eventually(lambda member=member: waits_for(member, keeps))
    assert [boot.poll() for boot in boots] == [None, None]
    keeps.boot()
    assert boots[0].wait(30) == REFUSED
    assert wiped.state == "refused"
    # The member that never started needs an answer from the refused one, whose first boot
    # continues.
    assert boots[1].poll() is None
    wiped.run()
    assert eventually(lambda: away.put("later", "x") and away.get("promise")) == "kept"


def test_two_wiped_at_once(loopback: Loopback) -> None:
    """Let two wiped members wait until the one with data has both refused."""
    keeps, *wiped = loopback.members
    loopback.end(*loopback.form(*loopback.members).values())
    boots = []
    for member in wiped:
        member.wipe()
        boots.append(member.boot())
    for member in wiped:
        eventually(lambda member=member: waits_for(member, keeps))
    keeps.boot()
    assert [boot.wait(30) for boot in boots] == [1, 1]
    assert [member.state for member in wiped] == ["refused", "refused"]


def test_the_operator_can_skip_a_machine_that_will_never_start(loopback: Loopback) -> None:
    """Accept `without NAME` only for a member that has never started, and only for this process."""
    first, second, absent = loopback.members

    def without(member: Member, name: str) -> tuple[int, str]:
        done = subprocess.run(
            [*member.firstboot("without"), name], capture_output=True, text=True, check=False
        )
        return done.returncode, done.stdout + done.stderr

    boots = [member.boot() for member in (first, second)]
    for member in (first, second):
        eventually(lambda member=member: waits_for(member, absent))
    assert not_prose(f"firstboot without {absent.name}") in first.result["hint"]
    status, output = without(first, "stranger")
    assert status == 1
    assert "no: " in output
    status, output = without(first, absent.name)
    assert status == 0
    assert f"{second.name}: has no data\n{absent.name}: Connection refused\nok: " in output
    # The answer applied only to the process that received it.
    assert boots[1].poll() is None
    assert waits_for(second, absent)
    assert without(second, absent.name)[0] == 0
    eventually(lambda: first.put("formed", "yes"))
    # Now the others list the first member as started.
    loopback.end(boots[0])
    second.wipe()
    loopback.end(boots[1])
    boots = [absent.boot()]
    first.start_etcd()
    eventually(lambda: f"{first.name}: running" in absent.result.get("reason", ""))
    status, output = without(absent, first.name)
    assert status == 1
    assert f"no: {first.name} reports" in output
    loopback.end(*boots)
    assert without(absent, first.name)[0] == 1


def test_idle_connections_do_not_block_members(loopback: Loopback) -> None:
    """Answer the next member at once, even with more idle connections than allowed open files."""
    member, asker, _ = loopback.members
    check = member.check()
    eventually(lambda: member.state == "waiting")
    idle = []
    try:
        for _ in range(1100):
            idle.append(socket.create_connection((member.address, 2380), timeout=5))
        assert asker.ask(f"{member.peer_url}/members")[0]["waiting"]
        assert check.poll() is None
    finally:
        for connection in idle:
            connection.close()


@pytest.fixture
def replaced(loopback: Loopback) -> Member:
    """Return a new machine for the third member, listed as a learner with a new ID."""
    first, _, third = loopback.members
    running = loopback.form(*loopback.members)
    loopback.end(running[third.name])
    third.wipe()
    # A proposal to a leader that has just stopped is not answered.
    eventually(lambda: first.put("led", "again"))
    eventually(lambda: not refused(first, lambda etcd: etcd.remove_member(third.member_id)))
    added: list[int] = []

    def add(etcd: MemberClient) -> None:
        added.append(etcd.add_learner((third.peer_url,)).member.member_id)

    eventually(lambda: not refused(first, add))
    third.member_id = added[0]
    third.configure(initial_cluster_state="existing")
    return third


def client_of(member: Member) -> Caller:
    pki = member.folder / "pki"
    return Caller(member.loopback.client_ca.path, pki / "server.pem", pki / "server-key.pem", 30)


def refused(member: Member, change: Callable[[MemberClient], object]) -> bool:
    """Tell whether etcd rejects a change, as it does while its connections are new."""
    try:
        with client_of(member).connect(member.client_url) as etcd:
            change(etcd)
    except RefusedError as error:
        return "unhealthy cluster" in error.message or "in sync" in error.message
    return False


def test_a_replaced_member_is_healthy_once_it_has_a_vote(
    loopback: Loopback, replaced: Member
) -> None:
    """Report a learner as starting, and refuse it later if it loses its disk."""
    replaced.bring("etcd", etcd_program())
    state = "--initial-cluster-state=existing"
    (replaced.folder / "boot").write_text(f"{replaced.boot_script} {state}")
    run = replaced.run()
    eventually(lambda: "is a learner" in replaced.result.get("reason", ""))
    assert replaced.state == "starting"
    assert not replaced.finished.exists()
    first = loopback.members[0]
    eventually(lambda: not refused(first, lambda etcd: etcd.promote_member(replaced.member_id)))
    assert run.wait(30) == 0
    assert replaced.state == "healthy"
    assert f"member {replaced.member_id:x} of cluster" in replaced.result["reason"]
    os.kill(int((replaced.folder / "etcd.pid").read_text()), 9)
    # The data directory has the ID that the cluster assigned.
    assert replaced.start_check() == 0
    replaced.wipe()
    assert replaced.start_check() == REFUSED
    assert "reports that this member ran before" in replaced.result["reason"]


def test_waiting_machines_do_not_count_for_a_replaced_member(loopback: Loopback) -> None:
    """Ignore answers without data if the member was added to a running cluster."""
    replaced, *waiting = loopback.members
    replaced.configure(initial_cluster_state="existing")
    for peer in waiting:
        peer.wait_at_start_check()
    check = replaced.wait_at_start_check()
    eventually(lambda: replaced.result["reason"].count("has no data") == 2)
    assert "to be added to a running cluster;" in replaced.result["reason"]
    assert check.poll() is None


def test_a_snapshot_on_a_disk(alone: Member, tmp_path: Path) -> None:
    """Wait for the snapshot with the expected digest."""
    right = b"what the cluster held"
    alone.configure(
        snapshot={
            "file": str(alone.folder / "state/snapshot.db"),
            "disk": LABEL,
            "sha256": hashlib.sha256(right).hexdigest(),
            "bump_revision": 0,
            "initial_cluster": "",
            "token": "t",
        }
    )
    process = alone.run()
    eventually(lambda: f"no disk labelled {LABEL}" in alone.result.get("reason", ""))
    disc = tmp_path / "disc"
    disc.mkdir()
    (disc / "snapshot.db").write_bytes(b"something else")
    attach(alone, disc)
    eventually(lambda: hashlib.sha256(right).hexdigest() in alone.result["reason"])
    assert alone.result["step"] == "snapshot"
    assert not alone.gate.exists()
    (disc / "snapshot.db").write_bytes(right)
    eventually(lambda: alone.gate.exists())
    alone.loopback.end(process)
    file = alone.folder / "state/snapshot.db"
    assert file.read_bytes() == right
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_a_peer_that_replays_its_wal(alone: Member, tmp_path: Path) -> None:
    """Ignore the first member list after a restart, which may be outdated.

    etcd 3.4 was observed to return one for some milliseconds; here it takes a second.
    """
    peer = Loopback(tmp_path / "peer", size=1).members[0]
    alone.loopback.peer_ca.issue(peer.folder / "pki/peer", peer.address)
    member_list: list[dict[str, Any]] = [{"id": alone.member_id, "peerURLs": [alone.peer_url]}]
    answer_as_etcd(peer, alone, member_list)
    alone.configure(others=[{"name": "peer", "member_id": "1", "peer_url": peer.peer_url}])
    check = alone.wait_at_start_check()
    eventually(lambda: "member list is not stable" in alone.result["reason"])
    member_list[0]["clientURLs"] = [alone.client_url]
    assert check.wait(30) == REFUSED
    assert alone.state == "refused"


def answer_as_etcd(peer: Member, cluster: Member, listed: list[dict[str, Any]]) -> None:
    """Answer GET /members like a running etcd, in a thread."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_verify_locations(cluster.loopback.peer_ca.path)
    context.load_cert_chain(peer.folder / "pki/peer.pem", peer.folder / "pki/peer-key.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    listener = socket.create_server((peer.address, 2380))

    def serve() -> None:
        while True:
            connection, _ = listener.accept()
            with suppress(OSError), context.wrap_socket(connection, server_side=True) as tls:
                while request := tls.recv(4096):
                    is_list = request.startswith(b"GET /members ")
                    body = json.dumps(listed).encode() if is_list else b""
                    head = (
                        f"HTTP/1.1 {200 if is_list else 500} -\r\nContent-Length: {len(body)}\r\n"
                        f"X-Etcd-Cluster-ID: {cluster.loopback.cluster_id:x}\r\n\r\n"
                    )
                    tls.sendall(head.encode() + body)

    threading.Thread(target=serve, daemon=True).start()
