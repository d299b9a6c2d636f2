"""Install etcd from a release or from a bundle on the seed.

The package source is off, so that nothing else can have installed etcd.
"""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from imagegen.media.iso_reader import read_seed
from imagegen.media.iso_writer import build_image
from imagegen.session.pinned_files import format_install_section, pin_file
from tests.docs.pages import list_inline_code, read_section
from tests.harness.virtual.architecture import AMD64, ARCHITECTURES
from tests.harness.virtual.cluster import (
    CLOUD_INIT_DONE,
    FIRST_BOOT,
    LATER_BOOT,
    Member,
    VirtualCluster,
)
from tests.harness.virtual.host import run
from tests.harness.virtual.network import WebServer
from tests.harness.virtual.testbed import Testbed, example
from tests.helpers.quotations import quote
from tests.helpers.releases import archive, elf, real_archive
from tests.machines.writes import check_nothing_lost, writing

from . import drill
from .drill import require
from .selection import ARM_TRIXIE, BOOKWORM, FORKY, TRIXIE, NeedsVm, Scenarios

ARCHIVE = "etcd-v{version}-linux-{architecture}.tar.gz"
#: The minor version with the longest upstream support.
NEWEST = "3.7"


def release_archive(testbed: Testbed, minor: str = NEWEST) -> Path:
    """Create an archive of etcd for the site's machines, in upstream's layout."""
    folder = testbed.work / "release"
    folder.mkdir(exist_ok=True)
    path, version = _create_archive(folder, minor)
    architecture = testbed.image.release.architecture.name
    if architecture == AMD64.name:
        return path
    programs = {
        name: _find_program(f"{name}-{version}-{architecture}").read_bytes()
        for name in ("etcd", "etcdctl", "etcdutl")
    }
    return archive(folder, version, programs, architecture)


def _create_archive(folder: Path, minor: str) -> tuple[Path, str]:
    """Return an archive with this host's programs of a minor version, and its full version."""
    _find_program(f"etcd-{minor}")
    return real_archive(folder, minor)


def _find_program(name: str) -> Path:
    """Return the path of a program from .ci/tools."""
    path = shutil.which(name)
    require(path, f"{name} is not on PATH: see .ci/tools")
    return Path(str(path))


@contextmanager
def _stop_package_source(testbed: Testbed) -> Iterator[None]:
    testbed.source.switch_off()
    try:
        yield
    finally:
        testbed.source.switch_on()


@contextmanager
def serve_folder(
    testbed: Testbed, name: str, *, pair: Path | None = None
) -> Iterator[tuple[Path, str]]:
    """Serve an empty folder over HTTP, and yield it with its URL."""
    folder = testbed.work / f"{name}-web"
    folder.mkdir()
    log = testbed.work / f"{name}-web.log"
    with WebServer(testbed.network, folder, log, port=8080, pair=pair) as server:
        yield folder, server.url


def pin_files(*files: Path, bundle: bool = False, url: str | None = None) -> dict[str, Any]:
    """Return the spec's ``install`` section from `imagegen pin`, with another URL."""
    install: dict[str, Any] = yaml.safe_load(
        format_install_section([pin_file(file) for file in files], bundle=bundle)
    )["install"]
    if url:
        install["release"]["url"] = f"{url}/{ARCHIVE}"
    return install


@contextmanager
def serve_release(
    testbed: Testbed, name: str, *, ipv4: bool = False, minor: str = NEWEST
) -> Iterator[dict[str, Any]]:
    """Return the ``install`` section for a release on a web server. Containers need ``ipv4``."""
    path = release_archive(testbed, minor)
    with serve_folder(testbed, name) as (folder, url):
        (folder / path.name).write_bytes(path.read_bytes())
        yield pin_files(path, url=url if ipv4 else "http://[fd00:240::1]:8080")


def release(testbed: Testbed, members: int = 3) -> str:
    """Form a cluster from a release on a web server, with etcd in a restricted unit.

    The server's certificate is from the operator's own CA, which the machines trust.
    """
    path = release_archive(testbed)
    name = f"release-of-{members}"
    certificate, pair = _create_certificate(testbed.work / name)
    trust = {"ca_certs": {"trusted": [certificate]}}
    with _stop_package_source(testbed), serve_folder(testbed, name, pair=pair) as (folder, url):
        (folder / path.name).write_bytes(path.read_bytes())
        spec = testbed.example(members, install=pin_files(path, url=url), extra_user_data=trust)
        output = testbed.build(name, spec)
        with testbed.cluster(output) as cluster:
            figures = drill.form(cluster, seed=0, stagger=0)
            (folder / path.name).unlink()
            for member in cluster.members:
                _check_release(member, path)
            exposure = _check_hardening(cluster.members[0])
            drill.reboot(cluster, testbed)
    return f"last of {members} healthy after {max(f.healthy for f in figures):.0f} s; {exposure}"


def _create_certificate(name: Path) -> tuple[str, Path]:
    """Return a certificate for the suite's web server, and a file that also has its key."""
    certificate, pair = name.with_suffix(".pem"), name.with_suffix(".pair")
    command = ("openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", "-subj", "/CN=mirror")
    for_address = ("-addext", "subjectAltName=IP:10.240.0.1")
    run(*command, *for_address, "-keyout", str(pair), "-out", str(certificate))
    pair.write_text(pair.read_text() + certificate.read_text())
    return certificate.read_text(), pair


def _check_release(member: Member, path: Path) -> None:
    """Check that etcd runs from the linked release, as the user that first boot has created."""
    match = re.fullmatch(r"etcd-v(.*)-linux-(?:amd64|arm64)\.tar\.gz", path.name)
    assert match
    program, owner, leftovers = member.sh(
        "readlink /proc/$(pidof etcd)/exe; stat -c %U /proc/$(pidof etcd); "
        "ls /var/lib/imagegen/bundle | wc -l"
    ).split()
    require(program == f"/opt/etcd/{match[1]}/etcd", f"{member.name}: {program} runs")
    require(
        (owner, leftovers) == ("etcd", "0"),
        f"{member.name}: etcd runs as {owner}; {leftovers} files remain",
    )
    output = member.sh("etcdctl version; readlink /opt/etcd/current")
    require(output.split()[2] == match[1] == output.split()[-1], f"{member.name}: {output}")
    packages = member.sh("dpkg-query --show --showformat '${Package} ' 'etcd*' || true")
    require(not packages.strip(), f"{member.name} has packages: {packages}")


def _check_hardening(member: Member) -> str:
    """Check the restrictions of etcd's process in the kernel, not only in the unit."""
    status = dict(
        line.split(":\t", 1)
        for line in member.sh("cat /proc/$(pidof etcd)/status").splitlines()
        if ":\t" in line
    )
    actual = {key: status[key].strip() for key in ("CapEff", "CapBnd", "NoNewPrivs", "Seccomp")}
    expected = {"CapEff": "0" * 16, "CapBnd": "0" * 16, "NoNewPrivs": "1", "Seccomp": "2"}
    require(actual == expected, f"etcd's process: {actual}")
    mounts = member.sh("cat /proc/$(pidof etcd)/mountinfo")
    writable = {
        fields[4] for fields in map(str.split, mounts.splitlines()) if "rw" in fields[5].split(",")
    }
    require("/" not in writable, "etcd can write to the root directory")
    require("/var/lib/etcd" in writable, f"etcd can write to {sorted(writable)}")
    # A system call that the filter has rejected would be in one of these logs.
    refused = member.sh(
        "journalctl --boot --unit etcd.service --grep 'not permitted|not supported' --quiet || true"
    )
    analysis = member.sh("systemd-analyze security etcd.service --no-pager || true").strip()
    exposure = analysis.splitlines()[-1].strip() if analysis else "exposure unknown"
    return f"{exposure}; the log says {refused.splitlines()[0]!r}" if refused else exposure


def release_faults(testbed: Testbed) -> str:
    """Start only the pinned release, and start it as soon as it is available."""
    right = release_archive(testbed)
    version = right.name.split("-")[1].removeprefix("v")
    kind = testbed.image.release.architecture
    [foreign_kind] = [
        architecture for architecture in ARCHITECTURES.values() if architecture.name != kind.name
    ]
    stub = {"etcd": elf(foreign_kind.elf), "etcdctl": elf(foreign_kind.elf)}
    with _stop_package_source(testbed), serve_folder(testbed, "release-faults") as (folder, url):
        # Built for another architecture than that of these machines.
        foreign = archive(folder, version, stub, foreign_kind.name)
        spec = testbed.example(3, install=pin_files(foreign, url=url))
        with testbed.cluster(testbed.build("release-faults", spec)) as cluster:
            cluster.power_on(seed=0, stagger=0)
            _check_stopped(cluster, f" {kind.name}; .*{foreign.name}")
            for member in cluster.members:
                member.machine.shut_down()

            spec["install"] = pin_files(right, url=url)
            for plan in spec["members"]:
                plan["generation"] = 2
            testbed.build("release-faults", spec)
            cluster.power_on(seed=0, stagger=0)
            served = folder / right.name
            for member in cluster.members:
                member.machine.wait_for_line(
                    rf"{member.state_line('installing')} .*{right.name}: .*404", FIRST_BOOT
                )
                drill.check_given_up(member)
            short = right.read_bytes()[:-4096]
            for wrong in (short, b"<html>Welcome to our network</html>"):
                _publish(served, wrong)
                if wrong != short:  # the machines still request the first archive
                    _continue_first_boot(cluster)
                _check_stopped(cluster, quote(rf"has SHA-256 .* \({len(wrong)} bytes\)"))
            _publish(served, right.read_bytes())
            _continue_first_boot(cluster)
            _check_installed(cluster, right)
            for member in cluster.members:
                member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
                drill.check_first_boot(member)
    return "archives for another CPU, missing, incomplete and wrong were reported; then healthy"


def upgraded(testbed: Testbed) -> str:
    """Upgrade each member to another minor version during writes, and return one in between."""
    folder = testbed.work / "releases"
    folder.mkdir()
    old, new = (_create_archive(folder, minor)[0] for minor in ("3.4", "3.5"))
    with _stop_package_source(testbed), serve_folder(testbed, "upgraded") as (served, url):
        for path in (old, new):
            (served / path.name).write_bytes(path.read_bytes())
        spec = testbed.example(3, install=pin_files(old, url=url))
        with testbed.cluster(testbed.build("upgraded", spec)) as cluster:
            drill.form(cluster, seed=0, stagger=0)
            spec["install"] = pin_files(new, url=url)
            (testbed.work / "upgraded/spec.yaml").write_text(json.dumps(spec))
            with writing(cluster, testbed.work / "upgraded.log") as writer:
                plan = cluster.try_imagegen("upgrade", "spec.yaml", "--json").stdout
                order = json.loads(plan)["order"]
                require(len(order) == 3, plan)
                cluster.run_scripts("upgrade", order=order[:1])
                first = next(member for member in cluster.members if member.name == order[0])
                done = first.machine.run("sh", "/root/apply.sh", "back", timeout=LATER_BOOT)
                require(done.returncode == 0, f"back: {done.stdout}{done.stderr}")
                _check_release(first, old)
                cluster.run_scripts("upgrade", order=order)
                cluster.pause(5)
            writes = writer.writes()
            for member in cluster.members:
                _check_release(member, new)
            drill.check_membership(cluster)
            check_nothing_lost(cluster, writes)
            _wait_until_risen(cluster)
            done = first.machine.run("sh", "/root/apply.sh", "back", timeout=LATER_BOOT)
            require(done.returncode and "cannot start" in done.stderr, f"back: {done.stdout}")
            drill.reboot(cluster, testbed)
    return f"{old.name} to {new.name}: {writes}"


def upgrade_cut(testbed: Testbed) -> str:
    """Cut the power after each line of an upgrade, and run its script again each time."""
    folder = testbed.work / "upgrade-cut-releases"
    folder.mkdir()
    old, new = (_create_archive(folder, version)[0] for version in ("3.5.35", "3.6"))
    with _stop_package_source(testbed), serve_folder(testbed, "upgrade-cut") as (served, url):
        for path in (old, new):
            (served / path.name).write_bytes(path.read_bytes())
        spec = example(1, install=pin_files(old, url=url))
        with testbed.cluster(testbed.build("upgrade-cut", spec)) as cluster:
            drill.form(cluster, seed=0, stagger=0)
            drill.put(cluster, "acknowledged")
            spec["install"] = pin_files(new, url=url)
            (testbed.work / "upgrade-cut/spec.yaml").write_text(json.dumps(spec))
            cluster.imagegen("upgrade", "spec.yaml")
            (member,) = cluster.members
            script = cluster.client.parent / "upgrade" / member.name / "apply.sh"
            member.machine.write("/root/apply.sh", script.read_text())
            printed: set[str] = set()
            while "imagegen: done" not in printed:
                member.sh(
                    "sync; systemd-run --collect sh -c 'sh /root/apply.sh >/dev/console 2>&1'"
                )
                news = partial(_find_new_line, member, printed)
                printed.add(cluster.wait(news, "says how the upgrade goes on", LATER_BOOT))
                member.machine.power_off()
                member.machine.power_on()
                cluster.wait_until_serving()
            _check_release(member, new)
            drill.check_membership(cluster)
            drill.wait_for_copy(cluster, member, "acknowledged")
    return f"{old.name} to {new.name} with {len(printed)} power cuts"


def _find_new_line(member: Member, printed: set[str]) -> str | None:
    """Return the lines of the script that are on the console for the first time."""
    member.machine.console.read()
    lines = (line.text.strip() for line in member.machine.console.lines)
    new = (text for text in lines if text.startswith("imagegen: ") and text not in printed)
    return next((text for text in new if f" {member.name}: " not in text), None)


def _wait_until_risen(cluster: VirtualCluster) -> None:
    """Wait until the members have agreed on the new minor version."""
    client = cluster.client
    ask = ("curl", "--silent", "--cacert", f"{client}/ca.pem", "--cert", f"{client}/client.pem")
    url = f"{cluster.members[0].client_url}/version"
    cluster.wait(
        lambda: (
            '"etcdcluster":"3.5'
            in cluster.network.client(*ask, "--key", f"{client}/client-key.pem", url).stdout
        ),
        "the cluster's version rises",
        120,
    )


def _publish(path: Path, content: bytes) -> None:
    """Replace a file on the web server atomically."""
    new = path.with_suffix(".new")
    new.write_bytes(content)
    new.replace(path)


def _check_stopped(cluster: VirtualCluster, words: str) -> None:
    """Check that first boot has ended before etcd could start, with the reason on the console."""
    for member in cluster.members:
        pattern = rf"{member.state_line('failed')} .*{words}"
        member.machine.wait_for_line(pattern, FIRST_BOOT)
        result = member.result()
        require(result.get("state") == "failed", f"{member.name}: {result}")
        require(re.search(words, result["reason"]), f"{member.name}: {result}")
        drill.check_given_up(member)


def _continue_first_boot(cluster: VirtualCluster) -> None:
    """Follow the manual: first boot continues at once, and without a reboot."""
    advice = list_inline_code(read_section("troubleshooting", "On the console"))
    [command] = (code for code in advice if code.endswith(" imagegen-firstboot"))
    for member in cluster.members:
        member.machine.wait(partial(_has_ended, member), "has ended its first boot", LATER_BOOT)
        member.machine.sh(command, timeout=60)


def _has_ended(member: Member) -> bool:
    state = member.sh("systemctl is-active imagegen-firstboot.service || true")
    return state.strip() != "active"


def bundle(testbed: Testbed) -> str:
    """Form clusters from archives and from packages on the seeds, without a package source."""
    path = release_archive(testbed)
    packages = sorted(testbed.image.packages.rglob("*.deb"))
    with _stop_package_source(testbed):
        output = testbed.build("bundle", example(1, install=pin_files(path, bundle=True)))
        size = (output / "members/icc-etcd-1/seed.iso").stat().st_size >> 20
        with testbed.cluster(output) as cluster:
            (figures,) = drill.form(cluster, seed=0, stagger=0)
            _check_release(cluster.members[0], path)
            drill.detached(cluster, testbed)
        output = testbed.build("bundle-packages", example(1, install=pin_files(*packages)))
        with testbed.cluster(output) as cluster:
            (packaged,) = drill.form(cluster, seed=0, stagger=0)
            (member,) = cluster.members
            program = member.sh("readlink /proc/$(pidof etcd)/exe").strip()
            require(program == "/usr/bin/etcd", f"{program} runs")
    return (
        f"healthy after {figures.healthy:.0f} s from a seed of {size} MiB, "
        f"and after {packaged.healthy:.0f} s from {len(packages)} packages"
    )


def bundle_faults(testbed: Testbed) -> str:
    """Reject a wrong, incomplete or missing file on the seed, and accept the right one."""
    path = release_archive(testbed)
    spec = example(1, install=pin_files(path, bundle=True))
    # This target does not use a seed ISO, so a separate disk has the bundle.
    targets = ("--target", "nocloud-iso", "--target", "vsphere")
    with _stop_package_source(testbed):
        output = testbed.build("bundle-faults", spec, *targets)
        with testbed.cluster(output) as cluster:
            (member,) = cluster.members
            right = member.machine.seed
            for wrong in (elf() * 1000, path.read_bytes()[:-4096]):
                member.machine.seed = _change_seed(testbed, right, path.name, wrong)
                member.machine.power_on()
                _check_stopped(cluster, rf"has SHA-256 .* \({len(wrong)} bytes\)")
                member.machine.shut_down()
            member.machine.seed = right
            member.machine.power_on()
            _check_installed(cluster, path)

            member.machine.power_off()
            member.machine.reset_disks()
            member.machine.seed = _change_seed(testbed, right, path.name, None)
            member.machine.power_on()
            missing = quote(rf"{member.state_line('installing')} .*{path.name}: no such file")
            member.machine.wait_for_line(missing, FIRST_BOOT)
            drill.check_given_up(member)
            member.machine.plug(output / "bundle.iso", "bundle")
            _check_installed(cluster, path)
    return "wrong, incomplete and missing files were reported; then healthy"


def _check_installed(cluster: VirtualCluster, path: Path) -> None:
    cluster.wait_for_state("healthy")
    drill.check_membership(cluster)
    drill.check_reads(cluster, "the right one")
    for member in cluster.members:
        _check_release(member, path)


def _change_seed(testbed: Testbed, original: Path, name: str, content: bytes | None) -> Path:
    """Return a seed on which one file is replaced or missing."""
    seed = read_seed(original.read_bytes())
    files = {file.name: file.content for file in seed.files if file.name != name}
    if content is not None:
        files[name] = content
    spoiled = testbed.work / "spoiled.iso"
    spoiled.write_bytes(build_image(files, when=datetime.now(UTC), label=seed.label))
    return spoiled


SCENARIOS = [
    Scenarios("install", [TRIXIE, BOOKWORM, FORKY], {"release": release}),
    Scenarios(
        "install", [TRIXIE, BOOKWORM], {"release-faults": release_faults, "upgraded": upgraded}
    ),
    Scenarios("install", [TRIXIE], {"bundle": bundle}, NeedsVm.DISKS),
    Scenarios("install", [BOOKWORM], {"bundle-faults": bundle_faults}, NeedsVm.HOTPLUG),
    Scenarios("install", [TRIXIE], {"upgrade-cut": upgrade_cut}, NeedsVm.PAGE_CACHE),
    Scenarios("arm64", [ARM_TRIXIE], {"release-alone": partial(release, members=1)}, NeedsVm.ARM64),
]
