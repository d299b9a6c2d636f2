"""Terraform replaces a machine only if its member needs a new one, and builds warn otherwise.

``terraform_data`` stands for a provider's machine: a change of its ``triggers_replace`` replaces
it, as a change of ``user_data`` replaces a server.
"""

import json
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

from imagegen.base.problems import Problem
from imagegen.builder.build import build_cluster
from imagegen.operations.member.change import remove_member, replace_member
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.targets.terraform import LIFECYCLE_LINES
from tests.conftest import EXAMPLES, ROOT
from tests.fixtures import older
from tests.harness.simulation.client import caller_for
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import Simulated
from tests.helpers.command import Run, edit
from tests.helpers.git import export
from tests.helpers.quotations import not_prose
from tests.helpers.terraform import Terraform, read_user_data

NAMES = ("demo-1", "demo-2", "demo-3")
#: A configuration without a lifecycle, as the hint of earlier versions described it.
UNPROTECTED = """\
module "etcd" { source = "./out/demo/terraform" }
resource "terraform_data" "machine" {
  for_each         = module.etcd
  triggers_replace = each.value.user_data
}
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return a copy of the example, after its first build."""
    for name in ("cluster.yaml", "main.tf"):
        shutil.copy(EXAMPLES / "terraform" / name, tmp_path)
    assert "warning" not in build(tmp_path).err
    return tmp_path


@pytest.fixture(params=["terraform", pytest.param("tofu", marks=pytest.mark.programs)])
def terraform(request: pytest.FixtureRequest, tmp_path: Path) -> Terraform:
    return Terraform(tmp_path, request.param)


def build(folder: Path, *options: str) -> Run:
    run = Run("build", "cluster.yaml", "--force", *options, cwd=folder)
    assert run.status == 0, run.err
    return run


def change_setting(folder: Path) -> None:
    edit(folder / "cluster.yaml", "\netcd:", "\netcd:\n  quota: 4GiB")


def renew(folder: Path) -> None:
    run = Run("certs", "renew", "cluster.yaml", cwd=folder)
    assert run.status == 0, run.err


def simulate_cluster(folder: Path) -> tuple[Simulated, Options]:
    options = Options(now=datetime.now(UTC), output=folder / "out", pki=folder / "pki")
    built = build_cluster(load_spec(folder / "cluster.yaml", now=options.now), options)
    return Simulated(built.cluster, version="3.5.33"), options


def replace_lost_member(folder: Path, name: str, *, lose_output: bool = False) -> list[Problem]:
    """Run `member replace` on a simulated cluster, and return the warnings of its build."""
    cluster, options = simulate_cluster(folder)
    cluster.stop(name)
    cluster.pass_time(30)
    if lose_output:
        shutil.rmtree(options.output)
    loaded = load_spec(folder / "cluster.yaml", now=options.now)
    built = replace_member(loaded, options, name, who=caller_for(cluster)).built
    assert built
    return list(built.warnings)


def apply_to_machines(terraform: Terraform, *options: str) -> dict[str, str]:
    """Apply the configuration, and return the action for each member whose machine changes."""
    return {
        match[1]: action
        for address, action in terraform.apply(*options).items()
        if (match := re.fullmatch(r'terraform_data\.machine\["(.+)"\]', address))
    }


def add_printed_lines(path: Path, output: str) -> None:
    """Add the lines that a build printed to the configuration, as their comments describe."""
    if "`lifecycle` from `imagegen docs terraform`" in output:
        output = Run("docs", "terraform", cwd=path.parent).out
    lines = re.search(r'(?s)(resource "terraform_data".*?\}).*?(lifecycle \{.*?\})', output)
    assert lines, output
    lifecycle = re.sub(r"\[user_data_base64, [^]]+\]", "[triggers_replace]", lines[2])
    edit(path, "user_data\n}\n", f"user_data\n{lifecycle}\n}}\n{lines[1]}\n")


# --- what Terraform does ------------------------------------------------------------


@pytest.mark.programs
def test_the_example_replaces_only_the_replaced_member(folder, terraform):
    assert apply_to_machines(terraform) == dict.fromkeys(NAMES, "create")
    for change in (renew, change_setting):
        change(folder)
        assert "changed: terraform/demo-1.tf.json" in build(folder, "--verbose").out
        assert apply_to_machines(terraform) == {}
    replace_lost_member(folder, "demo-2")
    assert apply_to_machines(terraform) == {"demo-2": "replace"}
    # ignore_changes must not give the new machine the user-data of the old one.
    user_data = read_user_data(folder, "demo-2")
    module = json.loads((folder / "out/demo/terraform/demo-2.tf.json").read_text())
    assert module["output"]["demo-2"]["value"]["instance_id"] in user_data
    assert "ETCD_INITIAL_CLUSTER_STATE=existing" in user_data
    build(folder)
    assert terraform.apply() == {}


@pytest.mark.slow
def test_without_the_lines_a_draft_gets_new_machines(folder, terraform):
    """A corrected build has to reach them. This also shows that the other tests can fail."""
    (folder / "main.tf").write_text(UNPROTECTED)
    terraform.apply()
    renew(folder)
    build(folder)
    assert apply_to_machines(terraform) == dict.fromkeys(NAMES, "replace")


@pytest.mark.programs
@pytest.mark.parametrize("stream", ["out", "err"], ids=["next steps", "warning"])
def test_the_printed_lines_protect_existing_machines(stream, folder, terraform):
    """The lines are added when the module has already changed."""
    (folder / "main.tf").write_text(UNPROTECTED)
    terraform.apply()
    renew(folder)
    add_printed_lines(folder / "main.tf", getattr(build(folder, "--verbose"), stream))
    assert apply_to_machines(terraform) == {}
    replace_lost_member(folder, "demo-3")
    assert apply_to_machines(terraform) == {"demo-3": "replace"}


@pytest.mark.slow
def test_lines_that_are_added_after_a_replacement_need_the_option_replace(folder, terraform):
    """The state does not have the old instance_id, so Terraform cannot detect the change."""
    (folder / "main.tf").write_text(UNPROTECTED)
    terraform.apply()
    [instance_id] = replace_lost_member(folder, "demo-3")
    add_printed_lines(folder / "main.tf", LIFECYCLE_LINES)
    assert apply_to_machines(terraform) == {}
    assert "-replace=ADDRESS" in instance_id.hint
    option = '-replace=terraform_data.machine["demo-3"]'
    assert apply_to_machines(terraform, option) == {"demo-3": "replace"}


@pytest.mark.parametrize("version", older.VERSIONS)
@pytest.mark.programs
def test_a_build_by_a_newer_version_changes_no_machine(version, terraform, tmp_path):
    previous = older.put_in_place(version, "lab", tmp_path)
    value = {
        "instance_id": previous.manifest["members"][0]["instance_id"],
        "user_data": re.sub(
            r"([$%])\{", r"\1\1{", previous.kept_output["members/a/user-data"].decode()
        ),
    }
    module = previous.output / "terraform"
    module.mkdir()
    output = {"a": {"sensitive": True, "value": value}}
    (module / "a.tf.json").write_text(json.dumps({"output": output}))
    shutil.copy(EXAMPLES / "terraform/main.tf", tmp_path)
    edit(tmp_path / "main.tf", "out/demo", f"out/{older.CLUSTER}")
    assert apply_to_machines(terraform) == {"a": "create"}
    run = build(tmp_path, "--target", "terraform", "--now", older.NOW)
    assert "this build changes the module for a" in run.err
    assert apply_to_machines(terraform) == {}


@pytest.mark.programs
@pytest.mark.parametrize("has_lines", [True, False])
def test_a_state_from_before_the_kept_documents(has_lines, terraform, tmp_path):
    """Only the lines protect the machines during the first apply, and the build says so."""
    shutil.copy(EXAMPLES / "terraform/cluster.yaml", tmp_path)
    example = (EXAMPLES / "terraform/main.tf").read_text()
    (tmp_path / "main.tf").write_text(example if has_lines else UNPROTECTED)
    command = (sys.executable, "-m", "imagegen", "build", "cluster.yaml")
    source = export("0.12.0", tmp_path)
    subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": str(source)}, check=True)
    assert apply_to_machines(terraform) == dict.fromkeys(NAMES, "create")

    warning = build(tmp_path).err
    assert "this build changes the module for demo-1, demo-2, demo-3" in warning
    if not has_lines:
        assert terraform.run("plan", "-no-color").count(not_prose("must be replaced")) == len(NAMES)
        add_printed_lines(tmp_path / "main.tf", warning)
    assert apply_to_machines(terraform) == {}
    replace_lost_member(tmp_path, "demo-2")
    assert apply_to_machines(terraform) == {"demo-2": "replace"}
    assert "ETCD_INITIAL_CLUSTER_STATE=existing" in read_user_data(tmp_path, "demo-2")


@pytest.mark.parametrize("secrets", ["split", "external", "embed"])
@pytest.mark.programs
def test_only_embedded_keys_are_in_the_state(secrets, folder, terraform):
    build(folder, "--secrets", secrets, "--allow-secrets-over-network")
    terraform.apply()
    state = (folder / "terraform.tfstate").read_text()
    keys = [path for path in folder.glob("pki/demo/**/*-key.pem") if not path.is_symlink()]
    exposed = {path.parent.name for path in keys if path.read_text().splitlines()[2] in state}
    assert keys
    assert exposed == (set(NAMES) if secrets == "embed" else set())


def start_cluster(folder: Path, terraform: Terraform, *, has_lines: bool) -> SimulatedCluster:
    """Return the example's cluster, once Terraform has created it and `status` has seen it."""
    spec = (EXAMPLES / "terraform/cluster.yaml").read_text()
    cluster = SimulatedCluster(folder, spec, now=datetime.now(UTC)).install_seeds()
    example = (EXAMPLES / "terraform/main.tf").read_text()
    (folder / "main.tf").write_text(example if has_lines else UNPROTECTED)
    terraform.apply()
    cluster.imagegen("status")
    return cluster


@pytest.mark.programs
@pytest.mark.parametrize("has_lines", [True, False])
def test_running_machines_stay_after_changes_and_a_restore(has_lines, terraform, tmp_path):
    cluster = start_cluster(tmp_path, terraform, has_lines=has_lines)
    edit(cluster.path, "\netcd:", "\netcd:\n  settings: {ETCD_LOG_LEVEL: warn}")
    cluster.imagegen("snapshot", "save", "cluster.yaml", "a.db")
    for command in ("apply", "certs renew", "snapshot restore cluster.yaml a.db"):
        output = cluster.imagegen(*command.split(), "--ssh", "--yes")
        output += cluster.imagegen("build", "--force")
        assert "warning: out/demo/terraform" not in output
        assert terraform.apply() == {}

    cluster.power_off("demo-2")
    cluster.imagegen("member", "replace", "cluster.yaml", "demo-2")
    assert apply_to_machines(terraform) == {"demo-2": "replace"}
    assert "ETCD_INITIAL_CLUSTER_STATE=existing" in read_user_data(tmp_path, "demo-2")

    cluster.imagegen("build", "--new-cluster", "--from-snapshot", "a.db", "--offline", "--force")
    assert apply_to_machines(terraform) == dict.fromkeys(NAMES, "replace")


@pytest.mark.programs
@pytest.mark.full
def test_no_plan_prints_the_documents(folder, terraform):
    terraform.run("init")
    output = ""
    for options in ((), ("--new-cluster", "--offline", "--replace-machines")):
        for _ in ("a new resource", "a changed one"):
            build(folder, "--secrets", "embed", "--allow-secrets-over-network", *options)
            output += terraform.run("plan") + terraform.run("apply", "-auto-approve")
            renew(folder)
            options = ()
    output += terraform.run("destroy", "-auto-approve")
    assert "terraform_data.machine" in output
    assert not re.search("BEGIN |cloud-config|H4sI", output)


# --- what a build prints ------------------------------------------------------------


@pytest.mark.sampled(1)
@pytest.mark.parametrize("options", [(), ("--quiet",), ("--dry-run",)], ids=str)
def test_a_changed_module_is_reported_with_the_page_of_the_lines(options, folder):
    change_setting(folder)
    err = build(folder, *options).err
    assert (
        "warning: out/demo/terraform: this build changes the module for demo-1, demo-2, demo-3"
        in err
    )
    assert "`lifecycle` from `imagegen docs terraform`" in err
    assert "new instance_id" not in err


def test_the_page_shows_the_same_lines():
    assert f"```hcl\n{LIFECYCLE_LINES}\n```" in (ROOT / "docs/terraform.md").read_text()


def test_an_unchanged_module_is_not_reported(folder):
    (folder / "out/demo/terraform/own.tf.json").write_text('{"locals": {}}')
    assert "warning" not in build(folder).err
    assert "warning" not in build(folder, "--member", "demo-1").err


def test_a_damaged_file_counts_as_changed(folder):
    (folder / "out/demo/terraform/demo-2.tf.json").write_text("")
    err = build(folder).err
    assert "this build changes the module for demo-2. " in err
    assert "new instance_id" not in err


def test_a_member_that_is_built_for_another_target_needs_consent(folder):
    edit(folder / "cluster.yaml", "targets: [terraform]", "targets: [nocloud-iso]")
    refused = Run("build", "cluster.yaml", "--force", "--member", "demo-1", cwd=folder)
    assert "error[terraform-replaces]" in refused.err
    err = build(folder, "--member", "demo-1", "--replace-machines").err
    assert not (folder / "out/demo/terraform/demo-1.tf.json").exists()
    assert "omits members from the module: demo-1. " in err


@pytest.mark.programs
def test_a_replacement_without_the_earlier_output_replaces_one_machine(folder, terraform):
    terraform.apply()
    replace_lost_member(folder, "demo-2", lose_output=True)
    assert apply_to_machines(terraform) == {"demo-2": "replace"}


def test_a_removed_member_is_reported(folder):
    cluster, options = simulate_cluster(folder)
    loaded = load_spec(folder / "cluster.yaml", now=options.now)
    remove_member(loaded, options, "demo-3", who=caller_for(cluster))
    edit(folder / "cluster.yaml", "  - {name: demo-3, address: 192.0.2.13}\n", "")
    assert "no longer in the spec: demo-3. " in build(folder).err
    assert not (folder / "out/demo/terraform/demo-3.tf.json").exists()
