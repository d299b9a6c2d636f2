"""imagegen.session.choices: later commands repeat the options of a build."""

import json
import re
import shlex
import shutil
from dataclasses import replace
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from imagegen.builder.build import build_cluster
from imagegen.builder.comparison import compare_cluster
from imagegen.builder.start import DEFAULT_BUMP
from imagegen.documents import guest
from imagegen.documents.templates import read_shipped
from imagegen.media.encodings import Encoding
from imagegen.session.artifacts import FileChanges
from imagegen.session.choices import apply_choices, choose_templates, record_choices
from imagegen.session.load import load_spec
from imagegen.session.migration import guess_options
from imagegen.session.options import Options, resolve_document_secrets
from imagegen.specification.read import parse_spec
from imagegen.specification.secrets import Secrets
from imagegen.specification.starter import build_starter_spec
from imagegen.store.last_build import LastBuild, TemplateCopy
from imagegen.store.links import remove_path
from imagegen.targets.target import PayloadOptions as Payload
from tests.conftest import EXAMPLES, NOW
from tests.helpers.command import Run, edit, spec_of, tree

SPEC = "smallest.yaml"
OUTPUT = "out/small"
URL = "https://seeds.example.org/etcd"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    return tmp_path


def build(folder: Path, *flags: str) -> dict[str, Any]:
    """Build with these flags, and return the manifest."""
    run = Run("build", SPEC, *flags, cwd=folder)
    assert run.status == 0, run.err
    manifest: dict[str, Any] = json.loads((folder / OUTPUT / "manifest.json").read_text())
    return manifest


def has_changes(folder: Path) -> bool:
    """Return whether ``imagegen diff`` reports a change."""
    run = Run("diff", SPEC, "--exit-code", cwd=folder)
    assert run.status in (0, 2), run.err
    return run.status == 2


@pytest.mark.slow
def test_options_are_recorded_for_each_member(folder):
    """Members of one cluster can be built for different targets."""
    build(folder, "--target", "generic", "--encoding", "gzip+base64", "--limit", "40000")
    [name, *_] = [entry["name"] for entry in build(folder)["members"]]
    manifest = build(
        folder, "--member", name, "--target", "ec2", "--secrets", "external", "--force"
    )
    first, *rest = [entry["options"] for entry in manifest["members"]]
    external = {"secrets": "external", "document_secrets": "external"}
    encoded = {"encoding": "gzip+base64", "limit": 40000, "seed_url": None}
    assert first == {"targets": ["ec2", "generic"]} | external | encoded
    defaults = {"targets": ["generic"], "secrets": None, "document_secrets": "split"}
    assert rest == [defaults | encoded] * len(rest)
    assert not has_changes(folder)


def test_a_password_in_a_url_is_not_in_the_manifest(folder):
    """The URL is still used again, because the store has it."""
    url = "https://seed:hunter1@seeds.example.org/etcd"
    manifest = build(folder, "--target", "nocloud-dir", "--seed-url", url)
    assert "hunter1" not in json.dumps(manifest)
    assert not has_changes(folder)
    before = tree(folder / OUTPUT)
    build(folder)
    assert tree(folder / OUTPUT) == before


BUILDS: dict[str, list[dict[str, Any]]] = {
    "default": [{}],
    "without keys": [{"targets": ("ec2",), "secrets": Secrets.EXTERNAL}],
    "encoded": [{"targets": ("generic",), "payload": Payload(encoding=Encoding.GZIP_BASE64)}],
    "served": [{"targets": ("nocloud-dir",), "payload": Payload(seed_url=URL)}],
    "with keys": [{"targets": ("hetzner",), "secrets": Secrets.EMBED}],
    "several": [{"targets": ("terraform", "proxmox", "xcp-ng")}],
    "one after another": [{"targets": ("ec2",)}, {"targets": ("nocloud-iso",)}],
}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", BUILDS)
def test_options_are_derived_if_they_were_not_recorded(folder, name):
    """Earlier versions recorded no options. They are derived from the files."""
    loaded = load_spec(folder / SPEC, now=NOW)
    options = Options(now=NOW, output=folder / "out", pki=folder / "pki")
    for choices in BUILDS[name]:
        build_cluster(loaded, replace(options, allow_secrets_over_network=True, **choices))
    path = folder / OUTPUT / "manifest.json"
    manifest = json.loads(path.read_text())
    for entry in manifest["members"]:
        recorded = entry.pop("options")
        assert guess_options(entry, folder / OUTPUT) == recorded | {"seed_url": None}
    path.write_text(json.dumps(manifest))
    (folder / "pki/small/build.json").unlink()
    assert compare_cluster(loaded, options).files == FileChanges(changed=("manifest.json",))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("change", [{"encoding": "rot13"}, {"secrets": 1}, {"targets": None}])
def test_damaged_records_are_reported(folder, change):
    manifest = build(folder)
    manifest["members"][0]["options"] |= change
    (folder / "pki/small/build.json").unlink()
    (folder / OUTPUT / "manifest.json").write_text(json.dumps(manifest))
    run = Run("diff", SPEC, cwd=folder)
    assert run.status == 1
    assert "manifest.json: " in run.err


def list_targets(manifest: dict[str, Any]) -> list[str]:
    return manifest["members"][0]["options"]["targets"]


@pytest.mark.slow
def test_a_later_build_keeps_the_targets_and_does_not_add_one(folder):
    build(folder, "--target", "hetzner")
    before = tree(folder / OUTPUT)
    assert not has_changes(folder)
    shutil.rmtree(folder / "out")
    assert list_targets(build(folder)) == ["hetzner"]
    assert tree(folder / OUTPUT) == before


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "flags"),
    [
        ("target", ("--target", "ec2")),
        ("secrets", ("--secrets", "external")),
        ("encoding", ("--encoding", "base64")),
        ("limit", ("--limit", "90000")),
        ("seed-url", ("--seed-url", URL)),
        ("for", ("--for", "patroni")),
    ],
)
def test_each_choice_can_be_dropped(folder, name, flags):
    build(folder)
    before = tree(folder / OUTPUT)
    build(folder, *flags, "--force")
    build(folder)
    assert tree(folder / OUTPUT) != before
    build(folder, "--forget", name, "--force")
    build(folder)
    assert tree(folder / OUTPUT) == before


@pytest.mark.slow
def test_render_prints_what_a_build_would_write(folder):
    write_templates(folder)
    build(folder, "--target", "hetzner", "--templates", "own")
    run = Run("render", SPEC, "--member", "small-1", cwd=folder)
    assert run.out == (folder / OUTPUT / "members/small-1/user-data").read_text()


def test_the_default_encoding_can_be_chosen_again(folder):
    build(folder, "--target", "generic", "--encoding", "base64")
    manifest = build(folder, "--encoding", "plain", "--force")
    assert manifest["members"][0]["options"]["encoding"] == "plain"


EMBED = ("--secrets", "embed")
CONSENT = "--allow-secrets-over-network"


@pytest.mark.slow
def test_consent_is_remembered_only_for_its_targets(folder):
    build(folder, "--target", "hetzner", *EMBED, CONSENT)
    shutil.rmtree(folder / "out")
    build(folder)
    assert b"PRIVATE KEY" in (folder / OUTPUT / "members/small-1/user-data").read_bytes()
    for flags in (("--target", "digitalocean"), ("--forget", "secrets", *EMBED)):
        run = Run("build", SPEC, *flags, "--force", cwd=folder)
        assert run.status == 1
        assert "could read the private keys" in run.err


@pytest.mark.parametrize(
    ("built", "flags"),
    [
        (("--target", "hetzner", "--secrets", "external"), EMBED),
        (("--target", "hetzner", *EMBED, CONSENT), ("--target", "oci")),
    ],
)
def test_a_new_member_does_not_expose_keys_without_consent(simulated, built, flags):
    simulated.imagegen("build", "cluster.yaml", "--force", *built)
    simulated.stop("c")
    members, replace_c = simulated.etcd.state.members, ("member", "replace", "cluster.yaml", "c")
    output = simulated.imagegen(*replace_c, *flags, status=1)
    assert "could read the private keys" in output
    assert simulated.etcd.state.members == members
    simulated.imagegen(*shlex.split(output.partition("first: imagegen ")[2]))
    simulated.imagegen(*replace_c, *flags)


#: The quotes are not those that imagegen would write.
OWN_LINES = 'ETCD_MAX_REQUEST_BYTES=10485760\nGODEBUG="x509sha1=1"\n'


def write_templates(folder: Path) -> None:
    (folder / "own").mkdir()
    (folder / "own/etcd.env.j2").write_text(read_shipped("etcd.env.j2") + OWN_LINES)


def has_own_lines(output: Path, name: str = "a") -> bool:
    return "ETCD_MAX_REQUEST_BYTES" in (output / "members" / name / "user-data").read_text()


@pytest.mark.slow
def test_apply_keeps_the_variables_of_a_template(simulated):
    write_templates(simulated.folder)
    simulated.imagegen("build", "cluster.yaml", "--templates", "own", "--force")
    simulated.install_seeds()
    output = simulated.imagegen("apply", "cluster.yaml", "--ssh", "--yes")
    assert not re.search("restarting|warning", output)
    assert OWN_LINES in simulated["a"].server.locate(guest.ETCD_DEFAULTS).read_text()


@pytest.mark.slow
def test_apply_installs_the_variables_of_a_template_and_remembers_it(simulated):
    write_templates(simulated.folder)
    simulated.imagegen("apply", "cluster.yaml", "--templates", "own", "--ssh", "--yes")
    simulated.imagegen("apply", "cluster.yaml", "--ssh", "--yes")
    assert OWN_LINES in simulated["a"].server.locate(guest.ETCD_DEFAULTS).read_text()


@pytest.mark.slow
def test_later_seeds_have_the_templates_until_they_are_dropped(simulated):
    write_templates(simulated.folder)
    simulated.imagegen("build", "cluster.yaml", "--templates", "own", "--force")
    shutil.rmtree(simulated.output)
    simulated.stop("c")
    simulated.imagegen("member", "replace", "cluster.yaml", "c")
    assert has_own_lines(simulated.output, "c")
    shutil.rmtree(simulated.folder / "own")
    assert "own: is missing" in simulated.imagegen("build", "cluster.yaml", "--force")
    assert has_own_lines(simulated.output)
    simulated.imagegen("build", "cluster.yaml", "--forget", "templates", "--force")
    assert "is missing" not in simulated.imagegen("build", "cluster.yaml")
    assert not has_own_lines(simulated.output)


@pytest.mark.slow
def test_a_backup_has_the_templates_that_the_spec_names(folder, tmp_path_factory):
    write_templates(folder)
    edit(folder / SPEC, "members:", "templates: own\nmembers:")
    build(folder)
    assert Run("store", "backup", "backup.tar.gz", cwd=folder).status == 0
    empty = tmp_path_factory.mktemp("empty")
    assert Run("store", "restore", str(folder / "backup.tar.gz"), cwd=empty).status == 0
    build(empty)
    assert has_own_lines(empty / OUTPUT, "small-1")
    edit(empty / SPEC, "templates: own\n", "")
    build(empty, "--force")
    assert not has_own_lines(empty / OUTPUT, "small-1")


def test_the_templates_of_a_spec_cannot_run_code(folder):
    (folder / "own").mkdir()
    (folder / "own/hosts.j2").write_text("{{ cycler.__init__.__globals__.os.mkdir('ran') }}")
    edit(folder / SPEC, "members:", "templates: own\nmembers:")
    run = Run("build", SPEC, cwd=folder)
    assert (run.status, (folder / "ran").exists()) == (1, False)
    assert "hosts.j2" in run.err


def test_a_restored_store_knows_that_it_serves_kubernetes(simulated):
    simulated.imagegen("build", "cluster.yaml", "--for", "kubeadm")
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    simulated.imagegen("store", "backup", "backup.tar.gz")
    for name in ("pki", "out"):
        shutil.rmtree(simulated.folder / name)
    simulated.imagegen("store", "restore", "backup.tar.gz")
    simulated.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", "--yes")
    assert simulated.record.restored_snapshot.bump_revision >= DEFAULT_BUMP


def test_a_new_spec_for_kubeadm_says_so():
    text = build_starter_spec(
        cluster="c", members=1, first_address="192.0.2.9", clients=["kube-apiserver"]
    )
    spec, _ = parse_spec(text, source="")
    assert [client.for_ for client in spec.clients] == ["kube-apiserver"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("flags", "pattern"),
    [((), "members"), ((), "members/*/[us]*"), (("--target", "ec2"), "members/*/keys.iso")],
)
def test_check_accepts_an_output_whose_keys_were_deleted(folder, flags, pattern):
    build(folder, *flags)
    for path in list((folder / OUTPUT).glob(pattern)):
        remove_path(path)
    run = Run("check", "out", "--verbose", cwd=folder)
    assert run.status == 0, run.err
    assert "deleted seed file" in run.err


def test_a_further_target_does_not_change_the_documents(small_cluster):
    spec = small_cluster.spec
    for first, second in permutations(("ec2", "nocloud-iso")):
        before = Options(now=NOW, targets=(first,))
        after = apply_choices(
            spec, Options(now=NOW, targets=(second,)), record_choices(spec, before)
        )
        assert after.targets == ("ec2", "nocloud-iso")
        assert resolve_document_secrets(spec, after) == resolve_document_secrets(spec, before)


def test_the_store_has_a_copy_of_templates_that_are_gone(tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    last = LastBuild(templates=TemplateCopy(directory="gone", files={"hosts.j2": "mine"}))
    loaded = load_spec(tmp_path / "c.yaml", now=NOW)
    chosen = choose_templates(loaded, Options(now=NOW, pki=tmp_path), last)
    assert (chosen.templates.replacements["hosts.j2"], len(chosen.problems)) == ("mine", 1)
    chosen = choose_templates(loaded, Options(now=NOW, pki=tmp_path, forget=("templates",)), last)
    assert not chosen.templates.replacements
