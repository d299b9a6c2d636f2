"""imagegen.output.golden_image and packer/: the files for golden images."""

from __future__ import annotations

import os
import re
import stat
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives.serialization import load_ssh_private_key

from imagegen.base.problems import ImagegenError
from imagegen.documents import guest
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.output.golden_image import export_packer_files, write_build_seed
from imagegen.pki.issue import issue_pki
from tests.conftest import EXAMPLES, NOW, ROOT, make_cluster, require_program

PACKER = ROOT / "packer"
FOLDERS = ["qemu", "proxmox", "vsphere"]
VARIABLE_FILES = ["debian-12", "debian-13", "ubuntu-24.04"]
SCRIPTS = sorted(PACKER.glob("scripts/*.sh"))


# --- the build's seed -----------------------------------------------------------------


def test_the_seed_accepts_only_its_own_key(tmp_path: Path) -> None:
    """There is one user, who has the seed's new key and no password."""
    write_build_seed(tmp_path / "seed")
    text = (tmp_path / "seed/user-data").read_text()
    assert text.startswith("#cloud-config\n")
    [user] = yaml.safe_load(text)["users"]
    key = load_ssh_private_key((tmp_path / "seed/id_ed25519").read_bytes(), None)
    [authorized] = user["ssh_authorized_keys"]
    public_key = subprocess.run(
        [require_program("ssh-keygen"), "-y", "-f", tmp_path / "seed/id_ed25519"],
        capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert authorized.split()[:2] == public_key.stdout.split()[:2]
    assert type(key).__name__.endswith("Ed25519PrivateKey")
    assert user["lock_passwd"] is True
    assert "passwd" not in user


def test_only_the_owner_can_read_the_seed(tmp_path: Path) -> None:
    seed = tmp_path / "seed"
    write_build_seed(seed)
    assert stat.S_IMODE(seed.stat().st_mode) == 0o700
    assert {stat.S_IMODE(path.stat().st_mode) for path in seed.iterdir()} == {0o600}


def test_a_release_gets_the_same_unit_as_on_members(tmp_path: Path) -> None:
    """Members and golden images use the same unit. The script installs it from /run."""
    write_build_seed(tmp_path / "seed")
    [file] = yaml.safe_load((tmp_path / "seed/user-data").read_text())["write_files"]
    cluster = make_cluster((EXAMPLES / "release.yaml").read_text())
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    documents = render_node(cluster, cluster.members[0], pki, Templates())
    member_files = yaml.safe_load(documents.user_data)["write_files"]
    assert file["content"] in [f["content"] for f in member_files if f["path"] == guest.ETCD_UNIT]
    script = (PACKER / "scripts/install-etcd.sh").read_text()
    assert f" {file['path']} {guest.ETCD_UNIT.rpartition('/')[0]} " in script
    assert f"{guest.RELEASES}/current" in script


def test_each_seed_is_a_new_instance(tmp_path: Path) -> None:
    """Each build has a new key and a new instance-id."""
    for name in ("one", "two"):
        write_build_seed(tmp_path / name)
    for file in ("id_ed25519", "meta-data", "user-data"):
        assert (tmp_path / "one" / file).read_bytes() != (tmp_path / "two" / file).read_bytes()


def test_an_existing_seed_is_kept(tmp_path: Path) -> None:
    """A second seed is refused. The error names every existing file, and nothing is written."""
    write_build_seed(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(ImagegenError) as caught:
        write_build_seed(tmp_path)
    assert all(path.name in str(caught.value) for path in before)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_the_packer_seed_command(tmp_path: Path) -> None:
    """The command lists the files that it wrote. A second call explains why it fails."""
    command = [sys.executable, "-m", "imagegen", "packer", "seed", "seed"]
    first = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert first.returncode == 0, first.stderr
    assert first.stdout.split() == ["seed/user-data", "seed/meta-data", "seed/id_ed25519"]
    again = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert again.returncode == 1
    assert again.stderr.count("\n") == 2
    assert "Traceback" not in again.stderr


@pytest.mark.parametrize("version", ["22.4", "25.1"])
def test_cloud_init_accepts_the_seed(tmp_path: Path, version: str) -> None:
    write_build_seed(tmp_path / "seed")
    program = require_program(f"cloud-init-{version}")
    done = subprocess.run(
        [program, "schema", "--config-file", tmp_path / "seed/user-data"],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "deprecat" not in (done.stdout + done.stderr).lower()


# --- the files ------------------------------------------------------------------------


@pytest.fixture(scope="module")
def exported(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the exported folder for Packer 1.6: without plugin files, and with a seed."""
    folder = tmp_path_factory.mktemp("packer")
    export_packer_files(folder)
    for name in FOLDERS:
        (folder / name / "plugins.pkr.hcl").unlink()
        write_build_seed(folder / name / "seed")
    return folder


def run_packer(*arguments: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [require_program("packer"), *arguments],
        cwd=cwd, capture_output=True, text=True, timeout=120, check=False,
        env={**os.environ, "CHECKPOINT_DISABLE": "1"},
    )  # fmt: skip


def test_all_packer_files_are_exported(tmp_path: Path) -> None:
    """All files in git are exported, scripts as executables, and no output of a build."""
    export_packer_files(tmp_path)
    tracked = subprocess.run(
        [require_program("git"), "ls-files", "--cached", "--others", "--exclude-standard", "."],
        cwd=PACKER, capture_output=True, text=True, check=True,
    ).stdout.split()  # fmt: skip
    exported_files = {
        str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()
    }
    assert exported_files == set(tracked)
    for path in tmp_path.rglob("*.sh"):
        assert os.access(path, os.X_OK)


def test_a_failed_export_leaves_no_files(tmp_path: Path) -> None:
    """If not all files can be written, the written ones are removed."""
    (tmp_path / "scripts").write_text("not a folder")
    with pytest.raises(ImagegenError, match="scripts"):
        export_packer_files(tmp_path)
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == [tmp_path / "scripts"]


def test_format() -> None:
    for name in FOLDERS:
        done = run_packer("fmt", "-check", "-diff", ".", cwd=PACKER / name)
        assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("tcg", [False, True])
@pytest.mark.parametrize("file", VARIABLE_FILES)
def test_qemu_validates(exported: Path, file: str, tcg: bool) -> None:
    """Each variable file is valid. Without a checksum, nothing is downloaded."""
    files = [f"-var-file={file}.pkrvars.hcl", *["-var-file=tcg.pkrvars.hcl"] * tcg]
    done = run_packer(
        "validate", *files, "-var=base_image_checksum=none", ".", cwd=exported / "qemu"
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_vsphere_validates(exported: Path) -> None:
    """Everything except the login is validated, because there is no server."""
    names = ("vcenter_server", "vcenter_username", "vcenter_password", "cluster", "datastore")
    values = [f"-var={name}=x" for name in (*names, "network", "template", "image_name")]
    done = run_packer("validate", *values, ".", cwd=exported / "vsphere")
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_vsphere_plugin_is_vmwares() -> None:
    """HashiCorp's own plugin is archived. Packer finds a plugin by this source."""
    import pygohcl

    packer = pygohcl.loads((PACKER / "vsphere/plugins.pkr.hcl").read_text())["packer"]
    plugin = packer["required_plugins"]["vsphere"]
    assert plugin == {"source": "github.com/vmware/vsphere", "version": ">= 2.0.0"}


def test_a_release_archive_is_added_to_the_seed(exported: Path, tmp_path: Path) -> None:
    """A tarball is added to the CD. A digest with the wrong length is rejected."""
    tarball = tmp_path / "etcd-v3.5.16-linux-amd64.tar.gz"
    tarball.touch()
    common = (
        "validate", "-var-file=debian-13.pkrvars.hcl", "-var=base_image_checksum=none",
        f"-var=etcd_tarball={tarball}",
    )  # fmt: skip
    good = run_packer(*common, f"-var=etcd_sha256={'0' * 64}", ".", cwd=exported / "qemu")
    assert good.returncode == 0, good.stdout + good.stderr
    bad = run_packer(*common, "-var=etcd_sha256=0000", ".", cwd=exported / "qemu")
    assert bad.returncode != 0
    assert "64 hexadecimal digits" in bad.stdout + bad.stderr
    tarball.unlink()
    gone = run_packer(*common, f"-var=etcd_sha256={'0' * 64}", ".", cwd=exported / "qemu")
    assert gone.returncode != 0


@pytest.mark.parametrize("path", sorted(PACKER.rglob("*.hcl")), ids=lambda p: p.name)
def test_every_file_parses(path: Path) -> None:
    """HashiCorp's parser also reads files that need a newer Packer."""
    import pygohcl

    assert pygohcl.loads(path.read_text())


def test_every_variable_is_in_the_readme() -> None:
    readme = (PACKER / "README.md").read_text()
    for name in FOLDERS:
        text = (PACKER / name / "variables.pkr.hcl").read_text()
        for variable in re.findall(r'^variable "(\w+)"', text, re.MULTILINE):
            assert f"`{variable}`" in readme, (name, variable)


# --- the scripts ----------------------------------------------------------------------


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda p: p.name)
def test_shellcheck(script: Path) -> None:
    done = subprocess.run(
        [require_program("shellcheck"), script], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout


KEY = "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaA==\n"
# Files that a build may leave, and how verify.sh describes them.
LEFTOVERS = {
    "etc/machine-id": ("0123456789abcdef0123456789abcdef\n", "machine-id"),
    "var/lib/systemd/random-seed": ("seed", "machine identity"),
    "etc/hostname": ("imagegen-build\n", "machine identity"),
    "etc/ssh/ssh_host_ed25519_key.pub": ("ssh-ed25519 AAAA\n", "SSH host key"),
    "etc/netplan/50-cloud-init.yaml": ("network: {}\n", "network state"),
    "etc/network/interfaces.d/50-cloud-init": ("auto ens3\n", "network state"),
    "var/lib/dhcp/dhclient.ens3.leases": ("lease {}\n", "network state"),
    "var/lib/cloud/data/instance-id": ("imagegen-build-1\n", "cloud-init state"),
    "etc/cloud/cloud-init.disabled": ("", "cloud-init is disabled"),
    "etc/cloud/cloud.cfg.d/90-installer-network.cfg": (
        "network:\n  version: 2\n",
        "overrides the seed",
    ),
    "etc/cloud/cloud.cfg.d/99-disable-network-config.cfg": (
        "network: {config: disabled}\n",
        "overrides the seed",
    ),
    "etc/cloud/cloud.cfg.d/99-installer.cfg": ("datasource_list: [None]\n", "overrides the seed"),
    "etc/cloud/cloud.cfg.d/99-json.cfg": (
        '{"network": {"config": "disabled"}}\n',
        "overrides the seed",
    ),
    "etc/default/grub.d/50-own.cfg": (
        'GRUB_CMDLINE_LINUX="network-config=disabled"\n',
        "kernel options",
    ),
    "var/lib/etcd/default/member/wal/0.wal": ("", "etcd data"),
    "etc/etcd/ca.pem": ("", "a member's file"),
    "etc/systemd/system/multi-user.target.wants/etcd.service": ("", "etcd is enabled"),
    "var/log/journal/0123/system.journal": ("", "journal"),
    "var/log/auth.log": ("sudo\n", "log"),
    "var/lib/apt/lists/main_Packages": ("", "package list"),
    "home/packer/.profile": ("", "home"),
    "root/.ssh/authorized_keys": ("ssh-ed25519 AAAA\n", "SSH login"),
    "etc/sudoers.d/90-cloud-init-users": ("packer ALL=(ALL) ALL\n", "permission of the build user"),
    "srv/old-key.pem": (KEY, "private key"),
}


@pytest.fixture
def image(tmp_path: Path) -> Path:
    """Return the root directory of a clean image."""
    root = tmp_path / "root"
    files = {
        "etc/machine-id": "",
        "etc/passwd": "root:x:0:0::/root:/bin/bash\nnobody:x:65534:65534::/:/bin/false\n",
        "etc/imagegen-image.json": '{"etcd": "3.5.16"}\n',
        "var/log/dpkg.log": "",
        "home/.keep": "",
        "etc/cloud/cloud.cfg.d/90_dpkg.cfg": "datasource_list: [ NoCloud, ConfigDrive, None ]\n",
        "etc/default/grub": 'GRUB_CMDLINE_LINUX="console=ttyS0"\n',
    }
    for name, text in files.items():
        write_file(root / name, text)
    write_file(root / "usr/bin/etcd", "")
    (root / "usr/bin/etcd").chmod(0o755)
    return root


def write_file(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def run_verify(root: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["sh", PACKER / "scripts/verify.sh", root],
        capture_output=True, text=True, check=False, env={**os.environ, **environment},
    )  # fmt: skip


def test_verify_accepts_a_clean_image(image: Path) -> None:
    done = run_verify(image)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("leftover", LEFTOVERS)
def test_verify_reports_a_leftover_file(image: Path, leftover: str) -> None:
    """Each file is reported with its path and kind."""
    text, kind = LEFTOVERS[leftover]
    write_file(image / leftover, text)
    done = run_verify(image)
    assert done.returncode == 1
    assert kind in done.stderr
    # A folder that must be empty is reported with its first entry.
    assert leftover.split("/")[1] in done.stderr
    assert "1 problems" in done.stderr


def test_verify_reports_all_problems_at_once(image: Path) -> None:
    for leftover, (text, _) in LEFTOVERS.items():
        write_file(image / leftover, text)
    with (image / "etc/passwd").open("a") as passwd:
        passwd.write("packer:x:1000:1000::/home/packer:/bin/bash\n")
    (image / "usr/bin/etcd").unlink()
    (image / "etc/imagegen-image.json").unlink()
    stderr = run_verify(image).stderr
    assert f"{len(LEFTOVERS) + 3} problems" in stderr
    assert "user: packer" in stderr
    assert "etcd is missing" in stderr


def test_verify_accepts_the_build_user_during_the_build(image: Path) -> None:
    write_file(image / "home/packer/.profile", "")
    write_file(image / "etc/sudoers.d/90-cloud-init-users", "packer ALL=(ALL) ALL\n")
    with (image / "etc/passwd").open("a") as passwd:
        passwd.write("packer:x:1000:1000::/home/packer:/bin/bash\n")
    assert run_verify(image, BUILD_USER="packer").returncode == 0
    assert run_verify(image).returncode == 1
    assert run_verify(image, BUILD_USER="other").returncode == 1


def test_seal_removes_what_verify_reports() -> None:
    """seal.sh removes everything that verify.sh reports."""
    seal = (PACKER / "scripts/seal.sh").read_text()
    overriding_files = seal[seal.index("list_overrides() {") : seal.index("\n}\n")]
    assert overriding_files in (PACKER / "scripts/verify.sh").read_text()
    removed_at_shutdown = {"home/packer/.profile", "etc/sudoers.d/90-cloud-init-users"}
    only_reported = {"srv/old-key.pem", "etc/default/grub.d/50-own.cfg"}
    for leftover in LEFTOVERS.keys() - removed_at_shutdown - only_reported:
        parts = leftover.split("/")
        assert any("/" + "/".join(parts[:n]) in seal for n in range(2, len(parts) + 1)), leftover
