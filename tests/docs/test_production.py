"""The example for production builds; tests/machines/production.py follows its whole page."""

import re
import shutil
from pathlib import Path

import pytest
import yaml

from tests.conftest import EXAMPLES
from tests.docs.pages import list_shell_lines, read
from tests.docs.running_cluster import extend_spec
from tests.helpers.command import Run
from tests.helpers.examples import read_example
from tests.helpers.git import commit_and_clone, git
from tests.helpers.releases import install_section


@pytest.fixture
def spec(tmp_path):
    shutil.copytree(EXAMPLES / "production", tmp_path, dirs_exist_ok=True)
    for name, text in (("restic-password", "correct horse"), ("restic.env", "A=b")):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(text)
    return tmp_path / "cluster.yaml"


def test_each_placeholder_for_a_key_is_an_error(spec):
    run = Run("build", cwd=spec.parent)
    assert run.status == 1
    assert re.findall(r"error.*ssh_authorized_keys\[(\d)\]", run.err) == ["0", "1"]


@pytest.mark.parametrize("choices", ["", "settings|data_disk"])
def test_it_builds_without_a_warning(spec, choices):
    spec.write_text(re.sub(f"# (?=({choices}): )", "", read_example(spec)))
    run = Run("build", cwd=spec.parent)
    assert (run.status, "warning" in run.err) == (0, False), run.err
    assert "docs production" not in run.out


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("settings", "left_out"),
    [
        ("", set()),
        ("first_boot: plain", {"backup", "renewal"}),
        ("targets: [existing]", {"ssh_authorized_keys", "extra_user_data"}),
        (f"authentication: true\n{install_section('3.6.18')}", set()),
    ],
    ids=["guarded", "plain", "existing", "authentication"],
)
def test_the_settings_for_a_running_cluster_build(spec, settings, left_out):
    example = yaml.safe_load(read_example(spec))
    own = {key: example[key] for key in ("cluster", "members", "distribution")}
    own |= yaml.safe_load(settings) or {}
    if "targets" not in own:
        own["network"] = example["network"]
    spec.write_text(yaml.safe_dump(own))
    assert Run("build", cwd=spec.parent).status == 0
    extended = extend_spec(own, example)
    assert example.keys() - extended.keys() - {"network"} == left_out
    spec.write_text(yaml.safe_dump(extended))
    run = Run("build", "--force", cwd=spec.parent)
    assert run.status == 0, run.err


def test_git_gets_the_store_but_not_the_secrets_for_backups(spec, tmp_path_factory):
    spec.write_text(read_example(spec))
    [backup] = re.findall(r"imagegen (store backup .*)", Run("build", cwd=spec.parent).out)
    assert Run(*backup.split(), cwd=spec.parent).status == 0
    (spec.parent / "restic-password.until-2027-01-01-120000").touch()
    clone = commit_and_clone(spec.parent, tmp_path_factory.mktemp("clone"))
    tracked = {path.partition("/")[0] for path in git(clone, "ls-files").splitlines()}
    assert tracked == {".gitignore", "base.yaml", "cluster.yaml", "pki"}


def test_the_page_has_at_most_twelve_commands():
    assert len(list(list_shell_lines(read(Path("docs/production.md"))))) <= 12
