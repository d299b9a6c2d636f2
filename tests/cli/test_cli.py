"""Tests of the commands that work offline, run as a user runs them."""

import base64
import gzip
import hashlib
import json
import logging
import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import typer
import yaml
from cryptography import x509
from typer.core import TyperGroup

from imagegen.cli.command_list import COMMANDS
from imagegen.cli.display.output import DRY_RUN
from imagegen.cli.entry import app
from imagegen.cli.groups import Group
from imagegen.media.iso_reader import read_seed
from imagegen.pki.pem import parse_private_key
from tests.conftest import EXAMPLES, require_program
from tests.helpers.command import KEY, Run, edit, run_on_terminal, spec_of, tree
from tests.helpers.releases import install_section
from tests.targets.packaging import USABLE_TARGETS

LAB = EXAMPLES / "icc-etcd.yaml"
NAMES = [f"icc-etcd-{n}" for n in range(1, 6)]


@pytest.fixture
def workdir(tmp_path: Path) -> Path:
    """Return a directory with the example spec, as a user's working directory."""
    shutil.copy(LAB, tmp_path / "icc-etcd.yaml")
    return tmp_path


@pytest.fixture(scope="module")
def built(tmp_path_factory) -> Path:
    """Return a directory where the example cluster was built. Tests must not change it."""
    directory = tmp_path_factory.mktemp("built")
    shutil.copy(LAB, directory / "icc-etcd.yaml")
    run = Run("build", "icc-etcd.yaml", cwd=directory)
    assert run.status == 0, run.err
    return directory


# --- build ---------------------------------------------------------------------------


def test_build_writes_the_documented_files(built):
    """Check the complete file list, because users' scripts rely on it."""
    out = built / "out/icc-etcd"
    assert set(tree(out)) == {
        *(
            f"members/{name}/{file}"
            for name in NAMES
            for file in ("user-data", "meta-data", "network-config", "seed.iso")
        ),
        *(f"client/{file}" for file in ("ca.pem", "client.pem", "client-key.pem", "etcdctl.env")),
        "manifest.json",
    }
    pki = built / "pki/icc-etcd"
    assert json.loads((pki / "cluster.json").read_text())["cluster"] == "icc-etcd"
    for name in ("ca.pem", "ca-key.pem", *(f"members/{n}/member-key.pem" for n in NAMES)):
        assert (pki / name).is_file(), name


def test_build_output_and_store_are_private(built):
    """Check that only the owner has access, whatever the umask is."""
    for root in (built / "out/icc-etcd", built / "pki/icc-etcd"):
        for path in [root, *root.rglob("*")]:
            if not path.is_symlink():
                assert not stat.S_IMODE(path.stat().st_mode) & 0o077, path


def test_manifest_describes_files_and_certificates(built):
    """Compare it with the files, and with the IDs and serials that etcd and openssl show."""
    out = built / "out/icc-etcd"
    manifest = json.loads((out / "manifest.json").read_text())
    assert manifest["cluster"] == "icc-etcd"
    assert manifest["cluster_id"] == "f2535b1ba83ba713"
    assert manifest["token"] == "etcd-cluster-0"
    assert manifest["imagegen_version"]
    assert [(m["name"], m["address"]) for m in manifest["members"]] == [
        (name, f"10.240.0.{n}") for n, name in enumerate(NAMES, start=11)
    ]
    assert manifest["members"][0]["member_id"] == "ffed16798470cab5"
    for member in manifest["members"]:
        for path, facts in member["files"].items():
            data = (out / path).read_bytes()
            assert (facts["size"], facts["sha256"]) == (
                len(data), hashlib.sha256(data).hexdigest(),
            )  # fmt: skip
        [entry] = member["certificates"]
        pem = (built / f"pki/icc-etcd/members/{member['name']}/member.pem").read_bytes()
        certificate = x509.load_pem_x509_certificate(pem)
        assert int(entry["serial"], 16) == certificate.serial_number
        assert entry["not_after"] == certificate.not_valid_after_utc.strftime("%Y-%m-%dT%H:%M:%SZ")
        assert {member["address"], "127.0.0.1", "localhost"} <= set(entry["sans"])
    assert KEY not in (out / "manifest.json").read_text()


def test_seeds_contain_the_documents(built):
    for name in NAMES:
        base = built / "out/icc-etcd/members" / name
        seed = read_seed((base / "seed.iso").read_bytes())
        for document in ("user-data", "meta-data", "network-config"):
            assert seed.find(document).content == (base / document).read_bytes()


@pytest.mark.parametrize(
    ("program", "arguments"),
    [
        ("isoinfo", ("-R", "-x", "/{document}", "-i", "{seed}")),
        ("isoinfo", ("-J", "-x", "/{document}", "-i", "{seed}")),
        ("bsdtar", ("-xOf", "{seed}", "{document}")),
        ("xorriso", ("-indev", "{seed}", "-osirrox", "on", "-extract", "/{document}", "{copy}")),
    ],
    ids=["Rock Ridge", "Joliet", "bsdtar", "xorriso"],
)
def test_other_programs_read_the_same_documents(program, arguments, built, tmp_path):
    """Read the ISOs with other programs, in case imagegen's reader and writer share a fault."""
    path = require_program(program)
    for name in NAMES:
        base = built / "out/icc-etcd/members" / name
        for document in ("user-data", "meta-data", "network-config"):
            copy = tmp_path / name / document
            copy.parent.mkdir(exist_ok=True)
            words = {"document": document, "seed": base / "seed.iso", "copy": copy}
            run = subprocess.run(
                [path, *(argument.format(**words) for argument in arguments)],
                capture_output=True, check=True, timeout=60,
            )  # fmt: skip
            data = copy.read_bytes() if copy.exists() else run.stdout
            assert data == (base / document).read_bytes()


def test_blkid_reports_the_label_that_cloud_init_requires(built):
    blkid = require_program("blkid")
    for name in NAMES:
        seed = built / "out/icc-etcd/members" / name / "seed.iso"
        lines = subprocess.run(
            [blkid, "-p", "-o", "export", seed], capture_output=True, text=True, check=True
        ).stdout.splitlines()
        assert {"LABEL=cidata", "TYPE=iso9660"} <= set(lines)


@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_each_private_key_is_only_with_its_owner(layout, workdir):
    """Search all build output, including the ISOs, for private keys. None may be a CA's."""
    edit(workdir / "icc-etcd.yaml", "layout: lab", f"layout: {layout}")
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    owners: dict[bytes, str] = {}
    pki = (workdir / "pki/icc-etcd/current").resolve()
    for path in pki.rglob("*-key.pem"):
        numbers = parse_private_key(path.read_text()).public_key()
        key_file = path.relative_to(pki).as_posix()
        owners[identity(numbers)] = key_file
    owners_found = set()
    out = workdir / "out/icc-etcd"
    for path in out.rglob("*"):
        if not path.is_file():
            continue
        texts = [path.read_bytes()]
        if path.suffix == ".iso":
            texts += [file.content for file in read_seed(path.read_bytes()).files]
        for block in re.findall(
            rb"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE "
            rb"KEY-----",
            b"\n".join(texts),
            re.DOTALL,
        ):
            pem = b"\n".join(line.strip() for line in block.splitlines()).decode() + "\n"
            owner = owners[identity(parse_private_key(pem).public_key())]
            owners_found.add(owner)
            relative = path.relative_to(out).as_posix()
            if relative.startswith("client/"):
                assert owner == "clients/client-key.pem"
            else:
                assert owner.startswith("/".join(relative.split("/")[:2]) + "/")
    keys_per_member = 2 if layout == "separate" else 1
    assert len(owners_found) == 5 * keys_per_member + 1
    assert not any("ca-key" in owner for owner in owners_found)


def identity(public_key) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    return public_key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def test_unchanged_spec_writes_nothing(workdir):
    """Build again some days later, and compare inodes and times of all files."""
    first = Run("build", "icc-etcd.yaml", "--now", "2026-12-01T00:00:00Z", cwd=workdir)
    assert first.status == 0, first.err
    stamps = {p: (p.lstat().st_ino, p.lstat().st_mtime_ns) for p in workdir.rglob("*")}
    again = Run("build", "icc-etcd.yaml", "--now", "2026-12-05T00:00:00Z", cwd=workdir)
    assert again.status == 0
    assert "nothing written" in again.out
    assert stamps == {p: (p.lstat().st_ino, p.lstat().st_mtime_ns) for p in workdir.rglob("*")}


def test_deleted_output_is_rebuilt_identically(workdir):
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    before = tree(workdir / "out")
    shutil.rmtree(workdir / "out")
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    assert tree(workdir / "out") == before


ELSEWHERE: dict[str, tuple[list[str], dict[str, str]]] = {
    "another day": (["faketime", "2029-02-28 23:59:58"], {}),
    "another zone": ([], {"TZ": "Asia/Kathmandu", "PYTHONHASHSEED": "1"}),
    "west of Greenwich": ([], {"TZ": "XYZ+23:45", "PYTHONHASHSEED": "2"}),
    "ASCII alone": ([], {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}),
    "another umask": (["sh", "-c", 'umask 0; exec "$@"', "sh"], {}),
    "one after another": ([], {}),
}


@pytest.fixture(scope="module")
def all_targets(tmp_path_factory) -> Path:
    """Return a directory where a cluster was built for every target, at a fixed time."""
    directory = tmp_path_factory.mktemp("all_targets")
    shutil.copy(LAB, directory / "icc-etcd.yaml")
    # Use characters outside ASCII, because the locale could affect them.
    edit(directory / "icc-etcd.yaml", "cluster: icc-etcd", "cluster: icc-etcd  # größer")
    with (directory / "icc-etcd.yaml").open("a") as spec:
        spec.write("extra_user_data: {final_message: größer ✓}\n")
    run = Run(*list_build_arguments(), cwd=directory, env={"SOURCE_DATE_EPOCH": "1800000000"})
    assert run.status == 0, run.err
    return directory


def list_build_arguments() -> list[str]:
    targets = [f"--target={name}" for name in USABLE_TARGETS]
    return ["build", "icc-etcd.yaml", "--secrets", "split", *targets]


def read_modes(root: Path) -> dict[str, str]:
    return {str(p.relative_to(root)): oct(p.stat().st_mode) for p in root.rglob("*")}


@pytest.mark.slow
@pytest.mark.parametrize("case", ELSEWHERE)
def test_builds_are_reproducible(case, all_targets, tmp_path):
    """Compare every file of every target and its mode, built in another environment."""
    prefix, env = ELSEWHERE[case]
    if prefix:
        prefix = [require_program(prefix[0]), *prefix[1:]]
    shutil.copytree(all_targets / "pki", tmp_path / "pki", symlinks=True)
    shutil.copy(all_targets / "icc-etcd.yaml", tmp_path)
    command = [*prefix, sys.executable, "-m", "imagegen", *list_build_arguments()]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False,
        env={**os.environ, "SOURCE_DATE_EPOCH": "1800000000", **env},
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert tree(tmp_path / "out") == tree(all_targets / "out")
    assert read_modes(tmp_path / "out/icc-etcd") == read_modes(all_targets / "out/icc-etcd")


def test_changed_output_requires_force(workdir):
    """Check that a refused build writes nothing, and that --force lists the changed files."""
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    before = tree(workdir / "out")
    edit(workdir / "icc-etcd.yaml", "gateway: 10.240.0.1", "gateway: 10.240.0.254")
    refused = Run("build", "icc-etcd.yaml", cwd=workdir)
    assert refused.status == 1
    assert "members/icc-etcd-1/network-config" in refused.err
    assert refused.err.count("--force") == 1
    assert tree(workdir / "out") == before
    forced = Run("build", "icc-etcd.yaml", "--force", "--verbose", cwd=workdir)
    assert forced.status == 0
    assert "changed: members/icc-etcd-5/seed.iso" in forced.out
    assert "changed: members/icc-etcd-1/user-data" not in forced.out


def test_changed_member_address_is_refused(workdir):
    """Check that even --force cannot change it: etcd reads the initial cluster only once."""
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    before = tree(workdir)
    edit(workdir / "icc-etcd.yaml", "10.240.0.15", "10.240.0.16")
    before["icc-etcd.yaml"] = hashlib.sha256((workdir / "icc-etcd.yaml").read_bytes()).hexdigest()
    refused = Run("build", "icc-etcd.yaml", "--force", cwd=workdir)
    assert refused.status == 1
    assert "icc-etcd-5" in refused.err
    assert "10.240.0.16" in refused.err
    assert "--new-cluster" in refused.err
    assert tree(workdir) == before


@pytest.mark.slow
def test_the_first_hint_corrects_a_mistake_before_the_first_boot(tmp_path):
    """Change an address, then use three members instead of five. Run the commands as printed."""
    assert Run("init", "--cluster", "c", "-o", "my c.yaml", cwd=tmp_path).status == 0
    build = ("build", "my c.yaml", "--pki", "my keys")
    assert Run(*build, cwd=tmp_path).status == 0
    text = (tmp_path / "my c.yaml").read_text().replace("10.240.0.12", "10.240.0.22")
    for spec in (text, re.sub(r"  - name: c-[45]\n.*\n", "", text)):
        (tmp_path / "my c.yaml").write_text(spec)
        refused = Run(*build, cwd=tmp_path)
        assert refused.err.count("error: ") == 1
        [command] = re.findall(r"(?m)^  imagegen (.+)", refused.err)
        corrected = Run(*shlex.split(command), cwd=tmp_path)
        assert corrected.status == 0, corrected.err


def test_refused_build_does_not_change_the_store(simulated):
    """Check this with --new-cluster: a store with new IDs would not match the running members."""
    simulated.imagegen("status")
    before = tree(simulated.folder)
    assert "--force" in simulated.imagegen("build", "--new-cluster", "--offline", status=1)
    assert tree(simulated.folder) == before


def test_new_cluster_has_a_new_token_and_a_new_ca(workdir):
    """Check also that members missing from the spec lose their directories."""
    edit(workdir / "icc-etcd.yaml", "token: etcd-cluster-0\n", "")
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    record = json.loads((workdir / "pki/icc-etcd/cluster.json").read_text())
    ca_key = (workdir / "pki/icc-etcd/ca-key.pem").read_text()
    text = (workdir / "icc-etcd.yaml").read_text()
    (workdir / "icc-etcd.yaml").write_text(re.sub(r"  - name: icc-etcd-[45]\n.*\n.*\n", "", text))
    run = Run("build", "icc-etcd.yaml", "--new-cluster", "--force", cwd=workdir)
    assert run.status == 0, run.err
    after = json.loads((workdir / "pki/icc-etcd/cluster.json").read_text())
    assert after["token"] != record["token"]
    assert after["store_id"] != record["store_id"]
    assert (workdir / "pki/icc-etcd/ca-key.pem").read_text() != ca_key
    remaining = {path.name for path in (workdir / "out/icc-etcd/members").iterdir()}
    assert remaining == {"icc-etcd-1", "icc-etcd-2", "icc-etcd-3"}
    assert len(json.loads((workdir / "out/icc-etcd/manifest.json").read_text())["members"]) == 3


@pytest.mark.slow
def test_build_of_single_members(workdir):
    """Check that only their directories are written, and that the manifest lists them all."""
    assert (
        Run("build", "icc-etcd.yaml", "-o", "elsewhere", cwd=workdir).status == 0
    )  # creates the store
    assert Run("build", "icc-etcd.yaml", "--member", "icc-etcd-2", cwd=workdir).status == 0
    members = workdir / "out/icc-etcd/members"
    assert [path.name for path in members.iterdir()] == ["icc-etcd-2"]
    run = Run("build", "icc-etcd.yaml", "--member", "icc-etcd-4", "--force", cwd=workdir)
    assert run.status == 0, run.err
    manifest = json.loads((workdir / "out/icc-etcd/manifest.json").read_text())
    assert [member["name"] for member in manifest["members"]] == ["icc-etcd-2", "icc-etcd-4"]
    assert Run("check", "out", cwd=workdir).status == 0


def test_failed_cluster_does_not_stop_the_others(workdir):
    for name in ("a", "b", "c"):
        (workdir / f"{name}.yaml").write_text(
            f"cluster: {name}\nmembers:\n"
            + "".join(f"  - {{name: {name}-{n}, address: 192.0.2.{n}}}\n" for n in (1, 2, 3))
        )
    (workdir / "pki/b").mkdir(parents=True)
    (workdir / "pki/b/cluster.json").write_text("nonsense")
    run = Run("build", "b.yaml", "a.yaml", "c.yaml", "--jobs", "2", cwd=workdir)
    assert run.status == 1
    # Failures are printed last, where users look first.
    *_, name, error, _, last = run.err.splitlines()
    assert name == "b.yaml: not built"
    assert error.startswith("error: pki/b/cluster.json: ")
    assert last == "1 of 3 clusters not built"
    assert {path.name for path in (workdir / "out").iterdir()} == {".gitignore", "a", "c"}
    assert (workdir / "pki/b/cluster.json").read_text() == "nonsense"


@pytest.mark.slow
def test_dry_run_reports_the_build_and_writes_nothing(workdir):
    """Check it for a new, an unchanged and a changed cluster, and for a refused build."""

    def dry(*flags: str) -> Run:
        before = tree(workdir)
        run = Run("build", "icc-etcd.yaml", "--dry-run", *flags, cwd=workdir)
        assert tree(workdir) == before
        return run

    new = dry()
    assert not {"out", "pki"} & {path.name for path in workdir.iterdir()}
    assert new.status == 0
    built = Run("build", "icc-etcd.yaml", cwd=workdir)
    [files] = [line for line in built.out.splitlines() if line.startswith("out/icc-etcd: files ")]
    assert files in new.out
    assert "out/icc-etcd: up to date" in dry().out

    with (workdir / "icc-etcd.yaml").open("a") as spec:
        spec.write("\nssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me]\n")
    refused = dry()
    assert refused.status == 1
    assert "--dry-run --force" in refused.err
    changed = dry("--force").out.splitlines()
    assert "  changed: members/icc-etcd-5/user-data" in changed
    assert changed[-1] == DRY_RUN


def test_quiet_prints_only_warnings_and_errors(workdir):
    quiet = Run("build", "icc-etcd.yaml", "--quiet", cwd=workdir)
    assert (quiet.status, quiet.out) == (0, "")
    assert "note: " not in quiet.err
    assert Run("build", "icc-etcd.yaml", "--dry-run", "-q", cwd=workdir).out == ""
    (workdir / "bad.yaml").write_text("nonsense: 1\n")
    for flag in ((), ("-q",)):
        run = Run("check", "icc-etcd.yaml", "bad.yaml", *flag, cwd=workdir)
        assert run.status == 1
        assert "error: bad.yaml:1:1: nonsense" in run.err
        assert bool(run.out) is not bool(flag)


def test_invalid_specs_are_all_reported_before_a_build(workdir):
    (workdir / "bad.yaml").write_text("cluster: X\nmembers: []\n")
    (workdir / "worse.yaml").write_text("cluster: icc-etcd\nnonsense: 1\n")
    run = Run("build", "icc-etcd.yaml", "bad.yaml", "worse.yaml", "missing.yaml", cwd=workdir)
    assert run.status == 1
    for words in ("bad.yaml:1:10", "bad.yaml:2:", "worse.yaml:2:1", "missing.yaml: cannot read"):
        assert words in run.err
    assert not (workdir / "out").exists()
    assert not (workdir / "pki").exists()


def test_two_specs_cannot_have_the_same_cluster_name(workdir):
    shutil.copy(workdir / "icc-etcd.yaml", workdir / "copy.yaml")
    run = Run("build", "icc-etcd.yaml", "copy.yaml", cwd=workdir)
    assert run.status == 1
    assert "already defined by icc-etcd.yaml" in run.err


@pytest.mark.slow
def test_the_first_build_prints_a_table_and_four_steps(workdir):
    """Check also that later builds are short, and that --verbose prints the rest."""
    run = Run("build", "icc-etcd.yaml", cwd=workdir)
    for words in ("Attach", "any order", "status icc-etcd.yaml --wait", "delete", "backup"):
        assert words in run.out
    assert re.search(r"icc-etcd-1 +ffed16798470cab5 +https://\S+ +52:54:", run.out)
    assert len((run.out + run.err).splitlines()) <= 27
    assert re.findall(r"^  (\d)\. ", run.out, re.MULTILINE) == ["1", "2", "3", "4"]
    again = Run("build", "icc-etcd.yaml", cwd=workdir)
    assert (again.out, again.err) == ("out/icc-etcd: up to date, nothing written\n", "")
    verbose = Run("build", "icc-etcd.yaml", "--verbose", cwd=workdir)
    assert "etcdctl member list" in verbose.out
    assert "root access" in verbose.err


def test_an_unchanged_build_repeats_notes_on_the_cluster(workdir):
    """A new member in the spec is not built, which "up to date" alone would hide."""
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    member = "  - {name: icc-etcd-6, address: 10.240.0.16, mac: '52:54:00:00:00:99'}\nnetwork:"
    edit(workdir / "icc-etcd.yaml", "network:", member)
    run = Run("build", "icc-etcd.yaml", cwd=workdir)
    assert "icc-etcd-6" in run.err
    assert "up to date" in run.out


@pytest.mark.slow
def test_git_work_tree_that_does_not_ignore_keys_causes_a_warning(workdir):
    git = require_program("git")
    subprocess.run([git, "init", "--quiet", str(workdir)], check=True)
    for name in ("out", "pki", "way/out", "way/pki"):  # only new folders get a .gitignore
        (workdir / name).mkdir(mode=0o700, parents=True)
    run = Run("build", "icc-etcd.yaml", cwd=workdir)
    assert run.status == 0
    assert "warning: out: is inside a git work tree" in run.err
    assert "warning: pki: is inside a git work tree" in run.err
    link = workdir.parent / f"{workdir.name}-link"
    link.symlink_to(workdir / "way")
    linked = Run(
        "build", "icc-etcd.yaml", "--output", link / "out", "--pki", link / "pki", cwd=workdir
    )
    assert linked.err.count("is inside a git work tree") == 2
    (workdir / ".gitignore").write_text("out/\npki/\n")
    assert "work tree" not in Run("build", "icc-etcd.yaml", cwd=workdir).err


def test_changed_template_is_used(workdir):
    assert Run("templates", "export", "mine", cwd=workdir).status == 0
    edit(workdir / "mine/hosts.j2", "127.0.0.1 localhost", "127.0.0.1 localhost loopback")
    run = Run("build", "icc-etcd.yaml", "--templates", "mine", cwd=workdir)
    assert run.status == 0, run.err
    text = (workdir / "out/icc-etcd/members/icc-etcd-1/user-data").read_text()
    assert "127.0.0.1 localhost loopback" in text


def test_time_from_now_option_and_source_date_epoch(workdir):
    run = Run("build", "icc-etcd.yaml", cwd=workdir, env={"SOURCE_DATE_EPOCH": "1800000000"})
    assert run.status == 0
    record = json.loads((workdir / "pki/icc-etcd/cluster.json").read_text())
    assert record["created"].startswith("2027-01-15T08:00:00")
    bad = Run("build", "icc-etcd.yaml", "--now", "yesterday", cwd=workdir)
    assert bad.status == 1
    assert "--now" in bad.err
    # Nix shells set this time. All certificates would have expired long ago.
    nix = Run(
        "build", "icc-etcd.yaml", "--force", cwd=workdir, env={"SOURCE_DATE_EPOCH": "315532800"}
    )
    assert nix.status == 1
    assert "SOURCE_DATE_EPOCH is 1980-01-01" in nix.err


def test_output_and_store_must_be_separate(workdir):
    """Check this because a build deletes files in its output, and shares some of them."""
    for places in (("one", "one"), ("one", "one/icc-etcd")):
        output, pki = places
        run = Run("build", "icc-etcd.yaml", "--output", output, "--pki", pki, cwd=workdir)
        assert run.status == 1
        assert "error: one/icc-etcd: " in run.err
        assert not (workdir / "one").exists()


def test_output_directory_with_undecodable_name(workdir):
    folder = os.fsdecode(b"caf\xe9")
    run = Run(
        "build",
        "icc-etcd.yaml",
        "--output",
        folder,
        cwd=workdir,
        env={"PYTHONIOENCODING": "utf-8:strict"},
    )
    assert run.status == 0, run.err


def test_encrypted_ca_key(workdir, monkeypatch):
    """Check that only signing requires the passphrase."""
    monkeypatch.setattr("imagegen.pki.key_encryption.ROUNDS", 200)  # the real number takes seconds
    (workdir / "word").write_text("correct horse\n")
    assert Run("build", "icc-etcd.yaml", "--ca-passphrase-file", "word", cwd=workdir).status == 0
    assert "ENCRYPTED PRIVATE KEY" in (workdir / "pki/icc-etcd/ca-key.pem").read_text()
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    with (workdir / "icc-etcd.yaml").open("a") as file:
        file.write("clients: [{name: backup}]\n")
    without = Run("build", "icc-etcd.yaml", "--force", cwd=workdir)
    assert without.status == 1
    assert "passphrase" in without.err
    wrong = Run(
        "build", "icc-etcd.yaml", "--force", cwd=workdir, env={"IMAGEGEN_CA_PASSPHRASE": "x"}
    )
    assert wrong.status == 1
    right = Run(
        "build", "icc-etcd.yaml", "--force", cwd=workdir,
        env={"IMAGEGEN_CA_PASSPHRASE": "correct horse"},
    )  # fmt: skip
    assert right.status == 0, right.err
    assert (workdir / "out/icc-etcd/client/backup-key.pem").is_file()


@pytest.mark.slow
def test_reissue_keeps_the_key(workdir):
    """Check also that a build without --reissue refuses certificates that no longer match."""
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    key = (workdir / "pki/icc-etcd/members/icc-etcd-1/member-key.pem").read_text()
    edit(
        workdir / "icc-etcd.yaml",
        '"52:54:00:f0:00:0b"',
        '"52:54:00:f0:00:0b"\n    dns_names: [a.example]',
    )
    stopped = Run("build", "icc-etcd.yaml", "--force", cwd=workdir)
    assert stopped.status == 1
    assert "a.example" in stopped.err
    assert "--reissue" in stopped.err
    run = Run("build", "icc-etcd.yaml", "--force", "--reissue", cwd=workdir)
    assert run.status == 0, run.err
    assert (workdir / "pki/icc-etcd/members/icc-etcd-1/member-key.pem").read_text() == key
    pem = (workdir / "pki/icc-etcd/members/icc-etcd-1/member.pem").read_bytes()
    sans = x509.load_pem_x509_certificate(pem).extensions.get_extension_for_class(
        x509.SubjectAlternativeName
    )
    assert "a.example" in sans.value.get_values_for_type(x509.DNSName)


# --- render --------------------------------------------------------------------------


@pytest.mark.slow
def test_render_prints_the_built_document(built):
    """Compare every document, and user-data in every encoding."""
    base = built / "out/icc-etcd/members/icc-etcd-3"
    arguments = ("render", "icc-etcd.yaml", "--member", "icc-etcd-3")
    plain = Run(*arguments, cwd=built).data
    assert plain == (base / "user-data").read_bytes()
    decoded = {
        "base64": lambda data: base64.b64decode(data, validate=False),
        "gzip": gzip.decompress,
        "gzip+base64": lambda data: gzip.decompress(base64.b64decode(data)),
    }
    embed = (*arguments, "--secrets", "embed")
    assert Run(*embed, "--encoding", "plain", cwd=built).data == plain
    for encoding, decode in decoded.items():
        assert decode(Run(*embed, "--encoding", encoding, cwd=built).data) == plain
    for document in ("meta-data", "network-config"):
        run = Run(*arguments, "--document", document, cwd=built)
        assert run.data == (base / document).read_bytes()


@pytest.mark.programs
def test_render_hides_keys_on_a_terminal(built):
    arguments = ("render", "icc-etcd.yaml", "--member", "icc-etcd-1")
    key = (built / "pki/icc-etcd/members/icc-etcd-1/member-key.pem").read_text().splitlines()[1]
    status, output = run_on_terminal(*arguments, cwd=built)
    assert status == 0
    assert "hostname:" in output
    assert "not shown" in output
    assert key not in output
    status, output = run_on_terminal(*arguments, "--show-secrets", cwd=built)
    assert key in output
    status, output = run_on_terminal(*arguments, "--encoding=base64", "--secrets=embed", cwd=built)
    assert status == 1


@pytest.mark.slow
def test_render_hides_keys_from_extra_user_data(workdir):
    """Check a key on a single line, as YAML writes it."""
    with (workdir / "icc-etcd.yaml").open("a") as spec:
        key = r"-----BEGIN PRIVATE KEY-----\nMIGsecret\n-----END PRIVATE KEY-----\n"
        spec.write(f'extra_user_data: {{write_files: [{{path: /srv/key, content: "{key}"}}]}}\n')
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    status, output = run_on_terminal(
        "render", "icc-etcd.yaml", "--member", "icc-etcd-1", cwd=workdir
    )
    assert status == 0
    assert "/srv/key" in output
    assert "MIGsecret" not in output
    assert "runcmd:" in output


def test_render_of_an_unknown_member(built):
    run = Run("render", "icc-etcd.yaml", "--member", "icc-etcd-9", cwd=built)
    assert run.status == 1
    assert "icc-etcd-9" in run.err
    assert "icc-etcd-5" in run.err


# --- check, inspect, init, schema ---------------------------------------------------


@pytest.mark.slow
def test_check_accepts_spec_output_and_seed(built):
    for path in (
        "icc-etcd.yaml",
        "out",
        "out/icc-etcd",
        "out/icc-etcd/members/icc-etcd-1/seed.iso",
    ):
        run = Run("check", path, "--strict", cwd=built)
        assert (run.status, run.err) == (0, "")
        assert run.out.startswith(f"{path}: 0 errors, 0 warnings")
        assert run.out.count("\n") == 1


def test_strict_check_ignores_notes(tmp_path):
    """Use an old package and outdated advisories, which only cause notes."""
    key = "ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me]\n"
    (tmp_path / "c.yaml").write_text(spec_of("one") + key + "distribution: debian-12\n")
    check = ("check", "c.yaml", "--strict", "--now", "2028-06-01T00:00:00Z")
    assert Run(*check, cwd=tmp_path).err == ""
    run = Run(*check, "--verbose", cwd=tmp_path)
    assert (run.status, run.out) == (0, "c.yaml: 0 errors, 0 warnings\n")
    notes = [line for line in run.err.splitlines() if line.startswith("note: ")]
    assert len(notes) == 2
    assert "3.4.23" in notes[0]
    assert "days old" in notes[1]


def test_identical_notes_of_several_clusters_are_printed_once(tmp_path):
    """Check that warnings about a pinned release still name each cluster."""
    release = install_section("3.6.8")
    for name, more in {
        "one": "distribution: debian-13\n",
        "two": "distribution: debian-13\n",
        "three": release,
        "four": release,
    }.items():
        (tmp_path / f"{name}.yaml").write_text(spec_of(name) + more)
    run = Run("build", *sorted(tmp_path.glob("*.yaml")), cwd=tmp_path)
    assert run.status == 0, run.err
    assert run.err.count("etcd 3.5.16") == 1
    assert f"imagegen status {tmp_path}/four.yaml --wait" in run.out
    for name in ("three", "four"):
        assert run.err.count(f"{name}.yaml: install.release.version: ") == 1


def test_strict_check_fails_on_warnings(workdir):
    text = (workdir / "icc-etcd.yaml").read_text()
    (workdir / "icc-etcd.yaml").write_text(re.sub(r"  - name: icc-etcd-5\n.*\n.*\n", "", text))
    assert Run("check", "icc-etcd.yaml", cwd=workdir).status == 0
    strict = Run("check", "icc-etcd.yaml", "--strict", cwd=workdir)
    assert strict.status == 1
    assert "4 members" in strict.err


def test_check_prints_hints_and_counts_and_exits_1(workdir):
    assert Run("build", "icc-etcd.yaml", cwd=workdir).status == 0
    (workdir / "out/icc-etcd/members/icc-etcd-1/user-data").chmod(0o644)
    run = Run("check", "out", cwd=workdir)
    assert run.status == 1
    assert "user-data: has mode 0644" in run.err
    assert "hint: chmod 0600" in run.err
    assert "out: 1 error, 0 warnings" in run.out


def test_check_reports_expired_certificates(built):
    later = datetime.now(UTC) + timedelta(days=4 * 365)
    run = Run("check", "out", "--now", later.isoformat(), cwd=built)
    assert run.status == 1
    assert "expired" in run.err


@pytest.mark.parametrize("content", [b"", b"\0" * 40000, b"\x1f\x8b\x08", b"\xff\xfe a"])
def test_check_and_inspect_reject_other_files(content, tmp_path):
    (tmp_path / "thing").write_bytes(content)
    assert Run("check", "thing", cwd=tmp_path).status == 1
    assert Run("inspect", "thing", cwd=tmp_path).status == 1
    assert Run("check", "nothing", cwd=tmp_path).status == 1
    assert Run("check", tmp_path, cwd=tmp_path).status == 1


def test_inspect_json(built):
    run = Run("inspect", "--json", "out/icc-etcd/members/icc-etcd-1/seed.iso", cwd=built)
    report = json.loads(run.out)
    assert report["accepted"] is True
    assert report["label"] == "cidata"
    assert {file["name"] for file in report["files"]} == {
        "user-data",
        "meta-data",
        "network-config",
    }
    assert KEY not in run.out


def test_inspect_prints_files_without_private_keys(built):
    seed = "out/icc-etcd/members/icc-etcd-1/seed.iso"
    program = "/usr/local/lib/imagegen/firstboot"
    run = Run("inspect", seed, "--show-file", program, cwd=built)
    assert run.status == 0
    assert run.out.startswith("#!/usr/bin/python3 -I\n# imagegen ")
    digest = hashlib.sha256(run.out.encode()).hexdigest()
    assert f"sha256 {digest}" in run.err
    answer = json.loads(Run("inspect", seed, "--show-file", program, "--json", cwd=built).out)
    assert (answer["sha256"], answer["content"]) == (digest, run.out)
    assert "instance-id: " in Run("inspect", seed, "--show-file", "meta-data", cwd=built).out
    for path, reason in {
        "/etc/etcd/kubernetes-key.pem": "private key",
        "user-data": "private key",
        "/etc/shadow": "not on this seed",
    }.items():
        run = Run("inspect", seed, "--show-file", path, cwd=built)
        assert (run.status, run.out) == (1, "")
        assert reason in run.err
        assert KEY not in run.err


def test_init_writes_a_spec_that_builds(tmp_path):
    """Check also that a second run does not overwrite it."""
    assert Run("init", "--cluster", "mine", "--members", "3", cwd=tmp_path).status == 0
    assert Run("check", "--strict", "cluster.yaml", cwd=tmp_path).status == 0
    assert Run("build", "cluster.yaml", cwd=tmp_path).status == 0
    again = Run("init", cwd=tmp_path)
    assert again.status == 1
    assert "File exists" in again.err
    printed = Run("init", "-o", "-", cwd=tmp_path)
    assert yaml.safe_load(printed.out)["cluster"] == "icc-etcd"


@pytest.mark.slow
def test_init_asks_questions_on_a_terminal(tmp_path):
    """Check that an empty answer selects the default, and that options prevent questions."""
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/id_ed25519.pub").write_text("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me\n")
    status, output = run_on_terminal("init", cwd=tmp_path, typed="site\n3\n192.0.2.11\n\n\n")
    assert status == 0, output
    spec = yaml.safe_load((tmp_path / "cluster.yaml").read_text())
    assert spec["cluster"] == "site"
    assert [member["address"] for member in spec["members"]] == [
        "192.0.2.11", "192.0.2.12", "192.0.2.13",
    ]  # fmt: skip
    assert spec["ssh_authorized_keys"] == ["ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me"]
    status, output = run_on_terminal("init", "--members", "5", "-o", "other.yaml", cwd=tmp_path)
    assert status == 0
    assert "Name of" not in output


def test_init_writes_all_options_to_the_spec(tmp_path):
    (tmp_path / "id.pub").write_text("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== joe@desk\n")
    (tmp_path / "id").write_text("-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\n")
    arguments = (
        *("--members", "3", "--first-address", "192.0.2.70", "--prefix", "26"),
        *("--gateway", "192.0.2.126", "--distribution", "ubuntu-24.04", "--data-disk", "/dev/vdb"),
        *(part for n in (1, 2, 3) for part in ("--mac", f"52:54:00:00:00:0{n}")),
    )
    refused = Run("init", *arguments, "--ssh-key", "id", cwd=tmp_path)
    assert "is a private key" in refused.err
    assert Run("init", *arguments, "--ssh-key", "id.pub", cwd=tmp_path).status == 0
    spec = yaml.safe_load((tmp_path / "cluster.yaml").read_text())
    router = "192.0.2.126"
    assert spec["network"] == {"prefix": 26, "gateway": router, "dns": [router]}
    assert [member["mac"][-2:] for member in spec["members"]] == ["01", "02", "03"]
    assert spec["data_disk"] == {"device": "/dev/vdb"}
    assert spec["ssh_authorized_keys"][0].endswith("joe@desk")
    assert Run("check", "--strict", "cluster.yaml", cwd=tmp_path).status == 0
    assert "once for each" in Run("init", *arguments[:-2], "-o", "b.yaml", cwd=tmp_path).err


def test_schema_is_json(tmp_path):
    assert json.loads(Run("schema", cwd=tmp_path).out)["properties"]["cluster"]


def test_wrong_usage_exits_2(tmp_path):
    assert Run("build", cwd=tmp_path).status == 2
    assert Run("nonsense", cwd=tmp_path).status == 2
    assert Run("--help", cwd=tmp_path).status == 0
    assert Run("--version", cwd=tmp_path).out.startswith("imagegen ")


def test_help_shows_complete_summaries_and_valid_examples(tmp_path):
    """Check that summaries fit in 80 columns, and that the command line can parse each example."""
    groups, commands = {(): COMMANDS}, {}
    while groups:
        words, below = groups.popitem()
        assert "..." not in Run(*words, "--help", cwd=tmp_path).out.partition("Commands:")[2]
        for name, command in below.items():
            if isinstance(command, Group):
                groups[*words, name] = command.commands
            else:
                commands[*words, name] = [*words, name, *command.example.partition(">")[0].split()]
    context = typer.Context(typer.main.get_command(app))
    for words, example in commands.items():
        command, rest = context.command, example
        while isinstance(command, TyperGroup):
            _, command, rest = command.resolve_command(context, rest)
        command.make_context(words[-1], rest)


@pytest.mark.parametrize(
    ("arguments", "level"),
    [
        (["targets"], logging.NOTSET),
        (["--debug", "targets"], logging.DEBUG),
        (["targets", "--debug"], logging.DEBUG),
        (["lab", "images", "--debug"], logging.DEBUG),
    ],
)
def test_debug_is_accepted_before_and_after_a_command(arguments, level, monkeypatch):
    logger = logging.Logger("imagegen")
    monkeypatch.setattr("imagegen.cli.debug.LOGGER", logger)
    assert not app(arguments, standalone_mode=False)
    assert logger.level == level


def test_unknown_target_is_wrong_usage(workdir):
    """Check that nothing is written, and that a similar name is suggested."""
    run = Run("build", "icc-etcd.yaml", "--target", "floppy", cwd=workdir)
    assert run.status == 2
    assert "nocloud-iso" in run.err
    assert not (workdir / "pki").exists()
    assert "did you mean proxmox?" in Run("build", "x", "--target", "proxmx", cwd=workdir).err


@pytest.mark.slow
def test_full_standard_output_is_reported(workdir):
    """Check that the cluster is built in spite of it."""
    with Path("/dev/full").open("wb") as full:
        done = subprocess.run(
            [sys.executable, "-m", "imagegen", "build", "icc-etcd.yaml"],
            cwd=workdir, stdout=full, stderr=subprocess.PIPE, check=False, text=True, timeout=60,
        )  # fmt: skip
    assert done.returncode == 1
    assert done.stderr.splitlines()[-1] == (
        "error: cannot write the output: No space left on device"
    )
    assert (workdir / "out/icc-etcd/manifest.json").exists()


def test_next_steps_quote_paths(workdir):
    """Check also that each target has its own line."""
    targets = ("--target", "proxmox", "--target", "libvirt")
    run = Run("build", "icc-etcd.yaml", "--output", "my own", *targets, "-v", cwd=workdir)
    assert "(cd 'my own/icc-etcd/client' && " in run.out
    assert [line for line in run.out.splitlines() if line.startswith("     libvirt: ")]


def test_targets_lists_names_and_shows_details(tmp_path):
    platforms = json.loads(Run("targets", "--json", cwd=tmp_path).out)
    assert len(Run("targets", cwd=tmp_path).out.splitlines()) == len(platforms) + 1
    assert "proxmox/create.sh" in Run("targets", "proxmox", cwd=tmp_path).out
    assert "did you mean proxmox?" in Run("targets", "proxmx", cwd=tmp_path).err


def test_lab_images_names_the_image_with_all_drivers(tmp_path):
    run = Run("lab", "images", cwd=tmp_path)
    assert "debian-13-genericcloud-" in run.out
    assert "`generic`" in run.err


def test_check_of_several_paths(built):
    """Check that each has a result, and that one invalid path decides the exit status."""
    run = Run("check", "icc-etcd.yaml", "nothing", "out/icc-etcd", cwd=built)
    assert run.status == 1
    assert [line.partition(":")[0] for line in run.out.splitlines()] == [
        "icc-etcd.yaml", "nothing", "out/icc-etcd",
    ]  # fmt: skip
    run = Run("check", "--json", "icc-etcd.yaml", "nothing", cwd=built)
    assert run.status == 1
    spec, nothing = json.loads(run.out)
    assert (spec["path"], nothing["path"]) == ("icc-etcd.yaml", "nothing")
    assert "error" not in [problem["severity"] for problem in spec["problems"]]
    assert nothing["problems"][0]["severity"] == "error"


def test_certs_list_of_several_clusters(workdir):
    """Check that a cluster without a store does not hide the others."""
    for name in ("one", "two", "never-built"):
        (workdir / f"{name}.yaml").write_text(spec_of(name))
    assert Run("build", "one.yaml", "two.yaml", cwd=workdir).status == 0
    run = Run("certs", "list", "one.yaml", "never-built.yaml", "two.yaml", "--json", cwd=workdir)
    assert run.status == 1
    assert {item["cluster"] for item in json.loads(run.out)} == {"one", "two"}
    assert "never-built" in run.err


@pytest.mark.programs
def test_certificates_from_cfssl(tmp_path):
    """Build the example for imported certificates, without the CA key."""
    require_program("cfssl")
    require_program("cfssljson")
    shutil.copy(EXAMPLES / "own-certificates.yaml", tmp_path)
    script = EXAMPLES / "cfssl/make-certificates.sh"
    subprocess.run(["sh", script, "certificates"], cwd=tmp_path, check=True, timeout=60)
    (tmp_path / "certificates/ca-key.pem").unlink()
    run = Run("build", "own-certificates.yaml", cwd=tmp_path)
    assert run.status == 0, run.err
    assert not [line for line in run.err.splitlines() if line.startswith("warning")]
    assert Run("check", "--strict", "out", cwd=tmp_path).status == 0
    user_data = yaml.safe_load((tmp_path / "out/brought/members/brought-2/user-data").read_text())
    files = {file["path"]: file["content"] for file in user_data["write_files"]}
    assert (
        files["/etc/etcd/kubernetes.pem"] == (tmp_path / "certificates/brought-2.pem").read_text()
    )
    assert "ETCD_PEER_CERT_ALLOWED_CN=brought" in files["/etc/default/etcd"]


def test_missing_imported_certificates_are_all_named(tmp_path):
    shutil.copy(EXAMPLES / "own-certificates.yaml", tmp_path)
    run = Run("build", "own-certificates.yaml", cwd=tmp_path)
    assert run.status == 1
    for name in ("ca.pem", "brought-1.pem", "brought-3-key.pem", "client.pem"):
        assert f"certificates/{name}" in run.err
    assert not (tmp_path / "pki").exists()
