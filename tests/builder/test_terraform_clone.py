"""A git clone lacks out/ and observed/. Its builds must not make Terraform destroy machines."""

import re
import shutil
from datetime import UTC, datetime

import pytest

from tests.conftest import EXAMPLES
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import edit, tree, tree_without_proof
from tests.helpers.git import commit_and_clone
from tests.helpers.terraform import Terraform

EXAMPLE = EXAMPLES / "terraform"
BUILD = ("build", "cluster.yaml", "--force")
REFUSAL = "error[terraform-replaces]"


@pytest.fixture
def original(tmp_path) -> SimulatedCluster:
    """Return the example's cluster, which `status` has seen running."""
    spec = (EXAMPLE / "cluster.yaml").read_text()
    cluster = SimulatedCluster(tmp_path / "original", spec, now=datetime.now(UTC))
    shutil.copy(EXAMPLE / "main.tf", cluster.folder)
    cluster.install_seeds().imagegen("status", "cluster.yaml")
    return cluster


@pytest.fixture
def clone(original, tmp_path) -> SimulatedCluster:
    colleague = original.share_with(tmp_path / "clone")
    shutil.rmtree(colleague.folder)
    commit_and_clone(original.folder, colleague.folder)
    assert original.record.has_run
    (colleague.pki / "demo/has-run.json").unlink()  # the team may not have committed it yet
    assert not colleague.record.has_run
    return colleague


@pytest.fixture
def tofu(original, clone) -> Terraform:
    """Return OpenTofu in the clone, with the state of the original's machines."""
    Terraform(original.folder, "tofu").apply()
    shutil.copy(original.folder / "terraform.tfstate", clone.folder)
    return Terraform(clone.folder, "tofu")


def raise_generations(clone: SimulatedCluster) -> None:
    edit(clone.path, ", address:", ", generation: 2, address:")


def copy_for_second_site(clone: SimulatedCluster) -> list[str]:
    """Forget `cluster` in a copy of the spec, and return the command that its build suggests."""
    (clone.folder / "site.yaml").write_text(clone.path.read_text().replace(".2.1", ".2.2"))
    refusal = clone.imagegen("build", "site.yaml", status=1)
    assert "hint: cluster.yaml also has `cluster: demo`" in refusal
    [command] = re.findall(r"(?m)^ +imagegen (build .*)", refusal)
    return command.split()


def test_diff_does_not_advise_a_new_generation(clone):
    edit(clone.path, "\netcd:", "\nusers: [{name: ops}]\netcd:")
    output = clone.imagegen("diff", "cluster.yaml")
    assert "no effect on running members" in output
    assert "generation" not in output
    assert "this build changes the module" in clone.imagegen(*BUILD)


def test_a_new_generation_needs_consent(clone):
    raise_generations(clone)
    before = tree(clone.folder)
    assert "Terraform creates a new machine" in clone.imagegen("diff", "cluster.yaml")
    assert "[terraform-replaces]" in clone.imagegen("check", "cluster.yaml", "--strict", status=1)
    for option in ("--existing-store", "--frozen-store", "--member=demo-1"):
        assert REFUSAL in clone.imagegen(*BUILD, option, status=1)
    assert tree(clone.folder) == before


def test_a_copied_spec_does_not_replace_the_cluster(clone):
    """Silence does not prove that the machines are gone."""
    command = copy_for_second_site(clone)
    before = tree(clone.folder)
    assert "error[old-cluster-running]" in clone.imagegen(*command, status=1)
    assert REFUSAL in clone.imagegen(*command, "--offline", status=1)
    for name in clone.names:
        clone.power_off(name)
    assert REFUSAL in clone.imagegen(*command, status=1)
    assert tree_without_proof(clone.folder) == before
    clone.imagegen(*command, "--replace-machines", "--force")


@pytest.mark.programs
def test_the_plan_is_empty_until_the_operator_consents(clone, tofu):
    raise_generations(clone)
    clone.imagegen(*BUILD, "--existing-store", status=1)
    edit(clone.path, " generation: 2,", "")
    clone.imagegen(*copy_for_second_site(clone), status=1)
    clone.imagegen(*BUILD, "--member=demo-1")
    assert tofu.plan() == {}
    raise_generations(clone)
    clone.imagegen(*BUILD, "--replace-machines")
    actions = [action for address, action in tofu.plan().items() if "module." not in address]
    assert actions == ["replace"] * 6
