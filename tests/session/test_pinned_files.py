"""imagegen.session.pinned_files, and install modes release and bundle in documents and seeds."""

import hashlib
import json
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from imagegen.base.problems import ImagegenError
from imagegen.builder.build import build_cluster
from imagegen.documents import guest
from imagegen.documents.output_names import BUNDLE_DISC
from imagegen.documents.templates import Templates
from imagegen.inspection.path_check import check_path
from imagegen.media.iso_reader import read_seed
from imagegen.media.iso_writer import DISC_LIMIT
from imagegen.operations.upgrade import render_upgrade_script, upgrade
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.session.pinned_files import format_install_section, pin_file
from imagegen.specification.read import parse_spec
from tests.conftest import NOW, make_cluster, require_program
from tests.documents.rendered import files_in
from tests.helpers.openpgp import PUBLIC_KEY
from tests.helpers.releases import archive, elf, real_archive, sha256

MEMBERS = """\
cluster: pinned
members:
  - {name: pinned-1, address: 10.0.0.11}
  - {name: pinned-2, address: 10.0.0.12}
  - {name: pinned-3, address: 10.0.0.13}
"""
AMD64, ARM64 = elf(62), elf(183)


def make_archive(folder: Path, version: str = "3.5.33", architecture: str = "amd64") -> Path:
    """Write a complete archive whose programs cannot run."""
    program = {"amd64": AMD64, "arm64": ARM64}[architecture]
    programs = dict.fromkeys(("etcd", "etcdctl", "etcdutl"), program)
    return archive(folder, version, programs, architecture)


def make_package(folder: Path, name: str = "etcd-server_3.5.16-4_amd64.deb") -> Path:
    """Write a file that begins like a Debian package."""
    (folder / name).write_bytes(
        b"!<arch>\ndebian-binary   1700000000  0     0     100644  4\n2.0\n"
    )
    return folder / name


# --- pinning --------------------------------------------------------------------------


def test_facts_of_a_pinned_file(tmp_path):
    """The digest equals that of sha256sum. Version and CPU are those of the file."""
    path = make_archive(tmp_path, architecture="arm64")
    pinned = pin_file(path)
    output = subprocess.run(
        [require_program("sha256sum"), path], capture_output=True, text=True, check=True
    ).stdout
    assert pinned.sha256 == output.split()[0]
    assert (pinned.version, pinned.architecture) == ("3.5.33", "arm64")
    assert pin_file(make_package(tmp_path)).version is None


def damage_file(folder: Path, fault: str) -> Path:
    path = make_archive(folder)
    if fault == "truncated":
        path.write_bytes(path.read_bytes()[:-30])
    elif fault == "a web page":
        path.write_bytes(b"<html>404</html>")
    elif fault == "another CPU":
        path = archive(folder, "3.5.33", {"etcd": ARM64, "etcdctl": ARM64})
    elif fault == "a script":
        path = archive(folder, "3.5.33", {"etcd": b"#!/bin/sh\n", "etcdctl": AMD64})
    elif fault == "no etcdctl":
        path = archive(folder, "3.5.33", {"etcd": AMD64})
    elif fault == "another version":
        path = path.rename(folder / path.name.replace("3.5.33", "3.5.34"))
    elif fault == "no package":
        path = folder / "etcd-server_3.5.16-4_amd64.deb"
        path.write_text("<html>404</html>")
    elif fault == "no such name":
        path = path.rename(folder / "etcd.tar.gz")
    else:
        path.unlink()
    return path


# Faults, and what the message mentions.
FAULTS = {
    "truncated": "damaged",
    "a web page": "damaged",
    "another CPU": "arm64",
    "a script": "not a Linux program",
    "no etcdctl": "etcd-v3.5.33-linux-amd64/etcdctl",
    "another version": "etcd-v3.5.34-linux-amd64/etcd",
    "no package": "Debian package",
    "no such name": "does not have the file name of",
    "missing": "cannot read",
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_file_must_match_its_name(fault, tmp_path):
    path = damage_file(tmp_path, fault)
    with pytest.raises(ImagegenError, match=FAULTS[fault]) as caught:
        pin_file(path)
    assert caught.value.problems[0].where == str(path)


@pytest.mark.programs
@pytest.mark.parametrize("etcd", ["3.5", "3.6", "3.7"])
def test_a_real_archive(etcd, tmp_path):
    """`imagegen pin etcd-v*-linux-*.tar.gz` prints the section that the README shows."""
    path, version = real_archive(tmp_path, etcd)
    done = subprocess.run(
        [sys.executable, "-m", "imagegen", "pin", path.name],
        cwd=tmp_path, capture_output=True, text=True, check=True,
    )  # fmt: skip
    (tmp_path / "c.yaml").write_text(MEMBERS + done.stdout)
    install = load_spec(tmp_path / "c.yaml", now=NOW).spec.install
    assert install.release_version == version
    assert install.release
    assert install.release.sha256 == {"amd64": sha256(path)}


@pytest.mark.parametrize("bundle", [False, True])
def test_the_section_is_valid_in_a_spec(bundle, tmp_path):
    """A spec accepts the output of `imagegen pin` without changes."""
    paths = [make_archive(tmp_path), make_archive(tmp_path, architecture="arm64")]
    text = format_install_section([pin_file(path) for path in paths], bundle=bundle)
    spec, _ = parse_spec(MEMBERS + text, source="c.yaml")
    assert spec.install.mode == ("bundle" if bundle else "release")
    assert spec.install.release_version == "3.5.33"
    assert str(spec.etcd_version) == "3.5.33"
    for path in paths:
        assert sha256(path) in text
    debs = [
        pin_file(make_package(tmp_path, f"etcd-{name}_3.5.16-4_amd64.deb"))
        for name in ("server", "client")
    ]
    spec, _ = parse_spec(MEMBERS + format_install_section(debs, bundle=False), source="c.yaml")
    assert spec.install.pinned_packages == ("etcd-server=3.5.16-4", "etcd-client=3.5.16-4")
    assert str(spec.etcd_version) == "3.5.16"
    with pytest.raises(ImagegenError, match=r"3\.5\.33, packages"):
        format_install_section([pin_file(paths[0]), debs[0]], bundle=bundle)


@pytest.mark.parametrize("bundle", [False, True])
def test_the_section_for_unusual_arguments(bundle, tmp_path):
    """A path may contain characters with a meaning in YAML, and a file may be passed twice."""
    folder, other = tmp_path / "a, b: {c} #d", tmp_path / "other"
    folder.mkdir()
    other.mkdir()
    path = make_archive(folder)
    text = format_install_section([pin_file(path), pin_file(path)], bundle=bundle)
    install = parse_spec(MEMBERS + text, source="c.yaml")[0].install
    assert install.release_version == "3.5.33"
    assert [file.file for file in install.bundled_files] == ([str(path)] if bundle else [])
    another = archive(other, "3.5.33", {"etcd": AMD64 + b"x", "etcdctl": AMD64})
    with pytest.raises(ImagegenError, match="same name"):
        format_install_section([pin_file(path), pin_file(another)], bundle=bundle)


@pytest.mark.slow
def test_the_pin_command(tmp_path):
    """Every invalid file is reported. If there is one, nothing is printed to stdout."""
    make_archive(tmp_path)
    (tmp_path / "etcd-v3.5.33-linux-arm64.tar.gz").write_text("no")

    def run(*files: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "imagegen", "pin", *files]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    good = run("etcd-v3.5.33-linux-amd64.tar.gz")
    assert good.returncode == 0
    assert yaml.safe_load(good.stdout)["install"]["release"]["version"] == "3.5.33"
    bad = run("etcd-v3.5.33-linux-amd64.tar.gz", "etcd-v3.5.33-linux-arm64.tar.gz", "none.deb")
    assert (bad.returncode, bad.stdout) == (1, "")
    assert bad.stderr.count("error: ") == 2


# --- documents and seeds --------------------------------------------------------------


def build(folder: Path, install: str, *targets: str, **options: object) -> Path:
    """Build a spec in ``folder``, and return the cluster's directory."""
    (folder / "cluster.yaml").write_text(MEMBERS + install)
    defaults = Options(now=NOW, output=folder / "out", pki=folder / "pki", targets=targets or None)
    return build_cluster(
        load_spec(folder / "cluster.yaml", now=NOW), replace(defaults, **options)
    ).directory


def read_member_files(output: Path) -> dict[str, dict]:
    return files_in((output / "members/pinned-1/user-data").read_text())


def remove_comments(text: str) -> list[str]:
    return [line for line in text.splitlines() if line and not line.startswith("#")]


RELEASE = f"""\
install:
  mode: release
  extra_packages: [chrony]
  release:
    version: "3.5.33"
    sha256: {{amd64: {"A" * 64}, arm64: {"b" * 64}}}
"""


def test_a_release_in_the_documents(tmp_path):
    """Each architecture has its URL and digest. The unit can write only to its data directory."""
    files = read_member_files(build(tmp_path, RELEASE))
    install = json.loads(files[guest.CONFIG]["content"])["install"]
    assert install["packages"] == ["chrony"]
    assert install["version"] == "3.5.33"
    upstream = "https://github.com/etcd-io/etcd/releases/download/v3.5.33/"
    for file in install["files"]:
        assert file["url"] == upstream + file["name"]
        assert file["name"] == f"etcd-v3.5.33-linux-{file['architecture']}.tar.gz"
    digests = {file["architecture"]: file["sha256"] for file in install["files"]}
    assert digests == {"amd64": "a" * 64, "arm64": "b" * 64}
    service = remove_comments(files[guest.ETCD_UNIT]["content"])
    assert "ExecStart=/usr/local/bin/etcd" in service
    assert "User=etcd" in service
    assert "ProtectSystem=strict" in service
    assert "ReadWritePaths=-/var/lib/etcd" in remove_comments(files[guest.ETCD_DROPIN]["content"])
    assert "def unpack" in files[guest.PROGRAM]["content"]


def test_the_unit_of_a_release_can_create_the_wal_directory(tmp_path):
    """etcd first creates the WAL directory under a temporary name, beside its final place."""
    settings = "data_disk: {device: /dev/vdb}\netcd: {wal_directory: /var/lib/etcd/wal}\n"
    dropin = remove_comments(
        read_member_files(build(tmp_path, RELEASE + settings))[guest.ETCD_DROPIN]["content"]
    )
    writable = [line for line in dropin if line.startswith("ReadWritePaths=")]
    assert writable == ["ReadWritePaths=-/var/lib/etcd/data", "ReadWritePaths=-/var/lib/etcd"]


@pytest.mark.programs
def test_systemd_knows_every_line_of_the_unit(tmp_path):
    """systemd ignores unknown lines, and hardening would be lost with them."""
    require_program("systemd-analyze")
    files = read_member_files(build(tmp_path, RELEASE))
    folder = tmp_path / "units"
    (folder / "etcd.service.d").mkdir(parents=True)
    text = files[guest.ETCD_UNIT]["content"].replace("/usr/local/bin/etcd", "/bin/true")
    (folder / "etcd.service").write_text(text.replace("User=etcd", "User=root"))
    dropin = files[guest.ETCD_DROPIN]["content"].replace(guest.PROGRAM, "/bin/true")
    (folder / "etcd.service.d/10-imagegen.conf").write_text(dropin)
    done = subprocess.run(
        ["systemd-analyze", "verify", folder / "etcd.service"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert "etcd.service" not in done.stderr, done.stderr


def test_documents_for_a_package_omit_files_for_releases(tmp_path):
    """A package has its own unit. Files that only releases need would waste space in user-data."""
    files = read_member_files(build(tmp_path, ""))
    assert guest.ETCD_UNIT not in files
    assert "ReadWritePaths" not in files[guest.ETCD_DROPIN]["content"]
    assert "tarfile" not in files[guest.PROGRAM]["content"]


def format_bundle(*paths: Path) -> str:
    """Return the `install` section that adds these files to the seeds."""
    return format_install_section([pin_file(path) for path in paths], bundle=True)


def test_a_bundle_is_on_every_seed(tmp_path):
    """The seeds contain the files unchanged, and first boot knows the seed's label."""
    path = make_archive(tmp_path)
    output = build(tmp_path, format_bundle(path), "nocloud-iso", "libvirt", "qemu", "hyper-v")
    for seed in output.glob("members/*/**/seed.iso"):
        seed_files = read_seed(seed.read_bytes())
        for files in (seed_files.rock_ridge, seed_files.joliet):
            contents = {file.name: file.content for file in files or ()}
            assert contents.keys() == {"user-data", "meta-data", "network-config", path.name}
            assert contents[path.name] == path.read_bytes()
    install = json.loads(read_member_files(output)[guest.CONFIG]["content"])["install"]
    assert install["discs"][:2] == ["cidata", "CIDATA"]
    assert install["files"] == [
        {"name": path.name, "architecture": "amd64", "sha256": sha256(path), "package": None}
    ]
    assert guest.ETCD_UNIT in read_member_files(output)
    assert not (output / BUNDLE_DISC).exists()


@pytest.mark.slow
def test_other_programs_read_the_bundle(tmp_path):
    """Rock Ridge and Joliet preserve long names with dots and special characters."""
    program = require_program("bsdtar")
    server = make_package(tmp_path, "etcd-server_3.4.30-1ubuntu0.24.04.3+b1~x_amd64.deb")
    output = build(tmp_path, format_bundle(server))
    (tmp_path / "read").mkdir()
    seed = output / "members/pinned-2/seed.iso"
    subprocess.run([program, "-x", "-f", seed, "-C", tmp_path / "read"], check=True)
    assert (tmp_path / "read" / server.name).read_bytes() == server.read_bytes()
    report = subprocess.run(
        [sys.executable, "-m", "imagegen", "inspect", seed],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert report.returncode == 0, report.stdout
    assert f"{server.name}: {server.stat().st_size} bytes, not read by cloud-init" in report.stdout


@pytest.mark.slow
def test_targets_without_a_seed_get_a_bundle_iso(tmp_path):
    """One ISO serves all machines, with the label that first boot looks for."""
    path = make_archive(tmp_path)
    output = build(tmp_path, format_bundle(path), "nocloud-iso", "vsphere")
    iso = read_seed((output / BUNDLE_DISC).read_bytes())
    assert [file.name for file in iso.files] == [path.name]
    install = json.loads(read_member_files(output)[guest.CONFIG]["content"])["install"]
    assert install["discs"] == ["cidata", "CIDATA", iso.label]
    assert not check_path(output, now=NOW)
    only_seeds = f"{format_bundle(path)}\ntargets: [nocloud-iso]\n"
    build(tmp_path, only_seeds, members=("pinned-1",), force=True)
    assert (output / BUNDLE_DISC).exists(), "other members may need it"
    build(tmp_path, only_seeds, force=True)
    assert not (output / BUNDLE_DISC).exists()


def test_packages_in_a_bundle_keep_their_unit(tmp_path):
    """Names and versions are those of dpkg. File names encode the colon of an epoch."""
    names = ("etcd-server_3.5.16-4_amd64.deb", "etcd-client_1%3a3.5.16-4_amd64.deb")
    output = build(tmp_path, format_bundle(*(make_package(tmp_path, name) for name in names)))
    files = read_member_files(output)
    install = json.loads(files[guest.CONFIG]["content"])["install"]
    assert [file["package"] for file in install["files"]] == [
        "etcd-server=3.5.16-4",
        "etcd-client=1:3.5.16-4",
    ]
    assert install["version"] is None
    assert guest.ETCD_UNIT not in files
    assert "ReadWritePaths" not in files[guest.ETCD_DROPIN]["content"]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda path: path.write_bytes(path.read_bytes()[:-30]), "damaged"),
        (Path.unlink, "cannot read"),
        (lambda path: shutil.copy(make_archive(path.parent / "b"), path), "SHA-256"),
    ],
)
def test_a_bundle_with_a_wrong_file_is_not_built(tmp_path, change, expected):
    """The error names the setting and the file, and nothing is written."""
    path = make_archive(tmp_path)
    (tmp_path / "b").mkdir()
    text = format_bundle(path)
    if expected == "SHA-256":
        text = text.replace(sha256(path), hashlib.sha256(b"another").hexdigest())
    change(path)
    with pytest.raises(ImagegenError) as caught:
        build(tmp_path, text)
    [problem] = caught.value.problems
    assert expected in problem.what
    assert problem.what.startswith("install.bundle[0]: ")
    assert path.name in problem.what
    assert not (tmp_path / "out").exists()
    assert not (tmp_path / "pki").exists()


def test_a_bundle_that_is_too_large_for_a_seed(tmp_path):
    """The error is reported before an ISO is built."""
    path = make_package(tmp_path)
    with path.open("ab") as file:
        file.truncate(DISC_LIMIT + 1)
    with pytest.raises(ImagegenError, match=f"{DISC_LIMIT:,}"):
        build(tmp_path, format_bundle(path))


@pytest.mark.slow
def test_memory_for_a_large_bundle(tmp_path):
    """Building a seed with the largest possible bundle needs less than five times its size."""
    path = make_package(tmp_path)
    with path.open("ab") as file:
        file.truncate(DISC_LIMIT - 1024 * 1024)
    script = (
        "import re, sys; from datetime import UTC, datetime; from pathlib import Path\n"
        "from imagegen.media.nocloud import build_seed\n"
        "files = {'user-data': b'#cloud-config\\n', 'meta-data': b''}\n"
        "bundle = {'x.deb': Path(sys.argv[1]).read_bytes()}\n"
        "build_seed(files, bundle=bundle, when=datetime(2026, 1, 1, tzinfo=UTC))\n"
        # Unlike ru_maxrss, this does not include the memory of the test process that starts it.
        "print(re.search(r'VmHWM:\\s+(\\d+)', Path('/proc/self/status').read_text())[1])\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", script, path], capture_output=True, text=True, check=True
    )
    assert int(done.stdout) * 1024 < 5 * DISC_LIMIT


def test_an_extra_apt_source_has_its_own_key(tmp_path):
    """apt's files are written directly, because the image may lack add-apt-repository."""
    source = {
        "name": "backports",
        "uri": "http://mirror.example.org/debian",
        "suite": "trixie-backports",
        "components": ["main"],
        "key": PUBLIC_KEY,
    }
    files = read_member_files(
        build(tmp_path, f"install: {json.dumps({'apt': {'sources': [source]}})}")
    )
    text = files["/etc/apt/sources.list.d/backports.sources"]["content"]
    fields = dict(line.split(": ", 1) for line in text.splitlines())
    assert fields == {
        "Types": "deb",
        "URIs": "http://mirror.example.org/debian",
        "Suites": "trixie-backports",
        "Components": "main",
        "Signed-By": "/etc/apt/keyrings/backports.asc",
    }
    assert files[fields["Signed-By"]]["content"] == PUBLIC_KEY


# --- an upgrade -----------------------------------------------------------------------


@pytest.mark.programs
def test_an_upgrade_that_cannot_be_prepared(tmp_path):
    """Without a source for etcd or a response from the members, no script is written."""
    build(tmp_path, "install: {mode: preinstalled}\n")
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    with pytest.raises(ImagegenError, match=r"install\.mode"):
        upgrade(load_spec(tmp_path / "cluster.yaml", now=NOW), options)
    text = MEMBERS.replace("10.0.0.1", "127.0.0.1")
    (tmp_path / "there").mkdir()
    (tmp_path / "there/cluster.yaml").write_text(text + RELEASE)
    loaded = load_spec(tmp_path / "there/cluster.yaml", now=NOW)
    options = replace(options, output=tmp_path / "there/out", pki=tmp_path / "there/pki")
    build_cluster(loaded, options)
    with pytest.raises(ImagegenError) as caught:
        upgrade(loaded, options)
    assert {"pinned-1", "pinned-2", "pinned-3"} <= {p.where for p in caught.value.problems}
    assert not (tmp_path / "there/out/pinned/upgrade").exists()


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.programs
def test_the_upgrade_script(count, tmp_path):
    """Shellcheck accepts the script, and its embedded JSON and Python files are valid."""
    text = "".join(MEMBERS.splitlines(keepends=True)[: 2 + count]) + RELEASE
    cluster = make_cluster(text)
    for member in cluster.members:
        script = tmp_path / f"{member.name}.sh"
        script.write_bytes(render_upgrade_script(cluster, member, Templates()).data)
        done = subprocess.run(
            [require_program("shellcheck"), script], capture_output=True, text=True, check=False
        )
        assert done.stdout == ""
        settings, program, _ = script.read_text().partition(" <<'END'\n")[2].split("\nEND\n")
        config = json.loads(settings)
        assert config["install"]["files"][0]["architecture"] == "amd64"
        assert len(config["others"]) == count - 1
        compile(program, "", "exec")
