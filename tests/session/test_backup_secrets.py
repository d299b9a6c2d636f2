"""Test imagegen.session.backup_secrets: files that systemd and restic will read."""

import pytest

from imagegen.documents.env_file import parse_env
from imagegen.session.load import load_spec
from tests.conftest import NOW
from tests.helpers.command import Run

SPEC = """\
cluster: c
members: [{name: a, address: 10.0.0.1}]
backup: {repository: "s3:https://s3.example.org/b", password_file: password, environment_file: env}
"""


def load(folder, text):
    (folder / "password").write_text("correct horse\n")
    (folder / "env").write_bytes(text.encode())
    for name in ("password", "env"):
        (folder / name).chmod(0o600)
    (folder / "cluster.yaml").write_text(SPEC)
    return load_spec(folder / "cluster.yaml", now=NOW)


@pytest.mark.parametrize(
    "text",
    [
        "\ufeffA=x y\r\nB=se#cret\r\n",
        "# keys\nexport A='x y'\n\n  export\tB=se#cret\n",
        "A=\"x y\" # the user\nexport B='se#cret'\t# the key\n",
    ],
    ids=["byte-order-mark", "export", "comments"],
)
def test_members_get_the_variables_that_the_operator_means(tmp_path, text):
    loaded = load(tmp_path, text)
    assert parse_env(loaded.backup_secrets["environment_file"]) == {"A": "x y", "B": "se#cret"}
    assert not loaded.seed_errors


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "line", ["A=hunter2 # the key", "A=$(pass hunter2)", "A: hunter2", "set A=hunter2"]
)
def test_an_unclear_line_stops_seeds_but_not_a_running_cluster(tmp_path, line):
    load(tmp_path, "A=x\n")
    assert Run("build", "cluster.yaml", cwd=tmp_path).status == 0
    load(tmp_path, f"B='two\nlines # $X'\n{line}\n")
    refused, applied = (
        Run(*words.split(), "cluster.yaml", cwd=tmp_path) for words in ("check", "apply")
    )
    assert (refused.status, applied.status) == (1, 0)
    for run in (refused, applied):
        assert run.err.count("backup.environment_file: systemd") == 1
        assert "hunter2" not in run.err
