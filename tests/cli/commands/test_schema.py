"""imagegen.cli.commands.schema: the published schemas match the output of --json."""

import json
import shutil
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import typer
from typer.core import TyperGroup

from imagegen.base.package_files import load_schema
from imagegen.cli.commands.schema import SchemaName
from imagegen.cli.entry import app
from tests.conftest import EXAMPLES
from tests.helpers.command import Run, all_commands
from tests.helpers.schemas import forbid_more_fields

SEED = "out/icc-etcd/members/icc-etcd-1/seed.iso"


def list_undescribed_fields(schema: Any, path: str = "") -> list[str]:
    """Return the fields without a description."""
    if isinstance(schema, list):
        return [name for value in schema for name in list_undescribed_fields(value, path)]
    if not isinstance(schema, dict):
        return []
    fields = [
        f"{path}.{name}"
        for name, value in schema.get("properties", {}).items()
        if not value.keys() & {"description", "$ref", "enum", "items", "properties"}
    ]
    return fields + [
        x
        for name, value in schema.items()
        for x in list_undescribed_fields(value, f"{path}.{name}")
    ]


@pytest.mark.parametrize("document", [name for name in SchemaName if name.file])
def test_every_field_is_described(document: SchemaName) -> None:
    schema = load_schema(document.file)
    jsonschema.Draft202012Validator.check_schema(schema)
    assert list_undescribed_fields(schema) == []


def test_each_json_output_has_a_schema() -> None:
    """Look for it under the command's name. Some commands print the same as others."""
    rollouts = (
        "apply",
        "reboot",
        "certs renew",
        "certs revoke",
        "certs rotate-ca",
        "member install",
    )
    same = {"lab up": "status", "lab status": "status"} | dict.fromkeys(rollouts, "rollout")
    context = typer.Context(typer.main.get_command(app))
    for words in all_commands():
        command, rest = context.command, words.split()
        while isinstance(command, TyperGroup):
            _, command, rest = command.resolve_command(context, rest)
        if any("--json" in parameter.opts for parameter in command.params):
            assert same.get(words, words.replace(" ", "-")) in [*SchemaName]


@pytest.fixture(scope="module")
def workdir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with a built cluster, a changed spec and a damaged seed."""
    folder = tmp_path_factory.mktemp("built")
    spec = (EXAMPLES / "icc-etcd.yaml").read_text()
    shutil.copy(EXAMPLES / "icc-etcd.yaml", folder)
    assert Run("build", "icc-etcd.yaml", cwd=folder).status == 0
    (folder / "changed.yaml").write_text(
        f"{spec}\nssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me]\n"
    )
    (folder / "odd").mkdir()
    (folder / "odd/meta-data").write_text("instance-id: a\n")
    (folder / "odd/user-data").write_text("#cloud-config\nusers: [")
    return folder


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("document", "arguments"),
    [
        (SchemaName.CHECK, ("check", "icc-etcd.yaml", "odd", SEED)),
        (SchemaName.DIFF, ("diff", "changed.yaml")),
        (SchemaName.INSPECT, ("inspect", SEED)),
        (SchemaName.INSPECT, ("inspect", "odd")),
        (SchemaName.INSPECT_FILE, ("inspect", SEED, "--show-file", "meta-data")),
        (SchemaName.LAB_IMAGES, ("lab", "images")),
        (SchemaName.TARGETS, ("targets",)),
        (SchemaName.CERTS_LIST, ("certs", "list", "icc-etcd.yaml")),
        (SchemaName.CERTS_LIST, ("certs", "list", "icc-etcd.yaml", "--output", "out")),
        (SchemaName.STORE_HISTORY, ("store", "history", "icc-etcd.yaml")),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else value,
)
def test_json_output_matches_its_schema(
    document: SchemaName, arguments: tuple[str, ...], workdir: Path
) -> None:
    run = Run(*arguments, "--json", cwd=workdir)
    schema = json.loads(Run("schema", document, cwd=workdir).out)
    answer = json.loads(run.out)
    assert answer
    jsonschema.validate(answer, forbid_more_fields(schema))
