"""imagegen.output.previous_options: later commands repeat the options of a build."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from imagegen.inputs.load import load_spec
from imagegen.inputs.options import Options
from imagegen.media.encodings import Encoding
from imagegen.output.artifacts import FileChanges
from imagegen.output.build import build_cluster
from imagegen.output.comparison import compare_cluster
from imagegen.output.previous_options import guess_options
from imagegen.specification.secrets import Secrets
from imagegen.targets.target import PayloadOptions as Payload
from tests.conftest import EXAMPLES, NOW
from tests.helpers.command import Run, tree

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
    assert first == {"targets": ["ec2", "generic", "nocloud-iso"]} | external | encoded
    defaults = {"targets": ["generic", "nocloud-iso"], "secrets": None, "document_secrets": "split"}
    assert rest == [defaults | encoded] * len(rest)
    assert not has_changes(folder)


def test_a_password_in_a_url_is_not_recorded(folder):
    """The URL is still used again, because boot-arguments contain it."""
    url = "https://seed:hunter1@seeds.example.org/etcd"
    manifest = build(folder, "--target", "nocloud-dir", "--seed-url", url)
    assert "hunter1" not in json.dumps(manifest)
    assert not has_changes(folder)
    before = tree(folder / OUTPUT)
    build(folder)
    after = tree(folder / OUTPUT)
    assert {name for name in before if before[name] != after[name]} == {"manifest.json"}


BUILDS: dict[str, list[dict[str, Any]]] = {
    "default": [{}],
    "without keys": [{"targets": ("ec2",), "secrets": Secrets.EXTERNAL}],
    "encoded": [{"targets": ("generic",), "payload": Payload(encoding=Encoding.GZIP_BASE64)}],
    "served": [{"targets": ("nocloud-dir",), "payload": Payload(seed_url=URL)}],
    "with keys": [{"targets": ("ec2",), "secrets": Secrets.EMBED}],
    "several": [{"targets": ("terraform", "proxmox", "xcp-ng")}],
    "one after another": [{"targets": ("ec2",)}, {"targets": ("nocloud-iso",)}],
}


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
    assert compare_cluster(loaded, options).files == FileChanges(changed=("manifest.json",))


@pytest.mark.parametrize("change", [{"encoding": "rot13"}, {"secrets": 1}, {"targets": None}])
def test_damaged_records_are_reported(folder, change):
    manifest = build(folder)
    manifest["members"][0]["options"] |= change
    (folder / OUTPUT / "manifest.json").write_text(json.dumps(manifest))
    run = Run("diff", SPEC, cwd=folder)
    assert run.status == 1
    assert "manifest.json: " in run.err
