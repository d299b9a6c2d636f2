"""imagegen.builder.golden_image and packer/: the files for golden images."""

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
from imagegen.builder.golden_image import export_packer_files, write_build_seed
from imagegen.documents import guest
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from tests.conftest import EXAMPLES, NOW, ROOT, make_cluster, require_program
from tests.helpers.git import git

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


def test_a_release_gets_the_same_unit_as_on_members() -> None:
    """Members and golden images use the same unit."""
    unit = (PACKER / "scripts/etcd.service").read_text()
    cluster = make_cluster((EXAMPLES / "release.yaml").read_text())
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    documents = render_node(cluster, cluster.members[0], pki, Templates())
    member_files = yaml.safe_load(documents.user_data)["write_files"]
    assert unit in [f["content"] for f in member_files if f["path"] == guest.ETCD_UNIT]
    script = (PACKER / "scripts/install-etcd.sh").read_text()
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


@pytest.mark.slow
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


@pytest.mark.programs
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
    """Return the exported folder for Packer 1.9.5: without plugin files, and with seeds."""
    folder = tmp_path_factory.mktemp("packer")
    export_packer_files(folder)
    for name in FOLDERS:
        (folder / name / "plugins.pkr.hcl").unlink()
        write_build_seed(folder / name / "seed")
    return folder


def run_packer(
    *arguments: str, cwd: Path, program: str = "packer"
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [require_program(program), *arguments],
        cwd=cwd, capture_output=True, text=True, timeout=120, check=False,
        env={**os.environ, "CHECKPOINT_DISABLE": "1"},
    )  # fmt: skip


def test_all_packer_files_are_exported(tmp_path: Path, tmp_path_factory) -> None:
    """All files that git would add are exported, and scripts as executables."""
    export_packer_files(tmp_path)
    repository = tmp_path_factory.mktemp("git")  # a source archive does not have one
    git(repository, "init", "--bare")
    options = (f"--git-dir={repository}", f"--work-tree={PACKER.parent}")
    tracked = git(PACKER, *options, "ls-files", "--others", "--exclude-standard").split()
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


@pytest.mark.programs
@pytest.mark.parametrize("folder", FOLDERS)
@pytest.mark.parametrize("command", ["fmt -check -diff", "validate -syntax-only"])
def test_a_recent_packer_accepts_format_and_syntax(folder: str, command: str) -> None:
    """More checks would need the plugins."""
    done = run_packer(*command.split(), ".", cwd=PACKER / folder, program="packer-1.15")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.programs
@pytest.mark.parametrize("tcg", [False, True])
@pytest.mark.parametrize("file", VARIABLE_FILES)
def test_qemu_validates(exported: Path, file: str, tcg: bool) -> None:
    """Each variable file is valid. Without a checksum, nothing is downloaded."""
    files = [f"-var-file={file}.pkrvars.hcl", *["-var-file=tcg.pkrvars.hcl"] * tcg]
    done = run_packer(
        "validate", *files, "-var=base_image_checksum=none", ".", cwd=exported / "qemu"
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.programs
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


@pytest.mark.slow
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


@pytest.mark.programs
@pytest.mark.parametrize("variable", ["prepare_scripts", "extra_scripts"])
def test_packer_looks_for_the_scripts_of_the_user(exported: Path, tmp_path: Path, variable: str):
    script = tmp_path / "site.sh"
    command = (
        "validate", "-var-file=debian-13.pkrvars.hcl", "-var=base_image_checksum=none",
        f'-var={variable}=["{script}"]', ".",
    )  # fmt: skip
    assert str(script) in run_packer(*command, cwd=exported / "qemu").stdout
    script.touch()
    assert run_packer(*command, cwd=exported / "qemu").returncode == 0


def read_provisioners(folder: str) -> list[str]:
    """Return the lines of the provisioners that all builders have."""
    text = (PACKER / folder / "build.pkr.hcl").read_text()
    shared = text[: text.index("  post-processor")]
    return [
        line
        for line in shared.splitlines()
        if not re.search("#\\s|SEED_DATASOURCES|sources =", line)
    ]


def test_all_builders_run_the_same_steps() -> None:
    assert read_provisioners("qemu") == read_provisioners("proxmox") == read_provisioners("vsphere")
    steps = re.findall(r"[\w-]+\.sh[ \w]*|\w+_scripts", "".join(read_provisioners("qemu")))
    assert steps == [
        *("wait-for-cloud-init.sh", "configure-apt.sh", "prepare_scripts"),
        *("prepare-image.sh install", "extra_scripts", "prepare-image.sh seal"),
    ]


@pytest.mark.parametrize("folder", FOLDERS)
def test_variables_are_declared_and_used(folder: str) -> None:
    """Packer cannot check this for a builder whose plugin is missing."""
    text = "".join(path.read_text() for path in (PACKER / folder).glob("*.pkr.hcl"))
    declared = re.findall(r'^variable "(\w+)"', text, re.MULTILINE)
    assert set(declared) == set(re.findall(r"\bvar\.(\w+)", text))


def test_proxmox_has_time_to_clone_a_template() -> None:
    """The plugin's own limit is one minute."""
    import pygohcl

    sources = (PACKER / "proxmox/sources.pkr.hcl").read_text()
    variables = pygohcl.loads((PACKER / "proxmox/variables.pkr.hcl").read_text())["variable"]
    assert re.search(r"task_timeout += var.task_timeout", sources)
    assert int(variables["task_timeout"]["default"].removesuffix("m")) >= 10


def test_every_variable_is_in_the_readme() -> None:
    readme = (PACKER / "README.md").read_text()
    for name in FOLDERS:
        text = (PACKER / name / "variables.pkr.hcl").read_text()
        for variable in re.findall(r'^variable "(\w+)"', text, re.MULTILINE):
            assert f"`{variable}`" in readme, (name, variable)


# --- the scripts ----------------------------------------------------------------------


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda p: p.name)
@pytest.mark.programs
def test_shellcheck(script: Path) -> None:
    done = subprocess.run(
        [require_program("shellcheck"), script], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout
