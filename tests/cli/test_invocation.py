"""Every command loads its spec with the options that it was given."""

import pytest

from tests.health.builders import SPEC
from tests.helpers.command import Run

UNREADABLE = "cannot be read"


@pytest.fixture
def folder(tmp_path):
    """Return a build in `stores`, whose imported key only that store still has."""
    (tmp_path / "cluster.yaml").write_text(SPEC + "pki: {layout: lab}\n")
    assert Run("build", "--pki", "company", "--output", "first", cwd=tmp_path).status == 0
    ca = "{certificate: company/made/ca.pem, key: company/made/ca-key.pem}"
    client = "{certificate: first/made/client/client.pem, key: first/made/client/client-key.pem}"
    imports = f"{{ca: {ca}, client: {client}}}"
    (tmp_path / "cluster.yaml").write_text(SPEC + f"pki: {{layout: lab, imports: {imports}}}\n")
    run = Run("build", "--pki", "stores", cwd=tmp_path)
    assert run.status == 0, run.err
    (tmp_path / "first/made/client/client-key.pem").unlink()
    return tmp_path


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "command",
    [
        "auth plan cluster.yaml --exit-code",
        # This mistake ends a command before it connects.
        "auth apply cluster.yaml --password-file word",
        "auth disable cluster.yaml --password-file word",
        "backup restore cluster.yaml saved.db",
    ],
)
def test_the_named_store_replaces_a_deleted_import(folder, command):
    assert UNREADABLE in Run(*command.split(), cwd=folder).err
    assert UNREADABLE not in Run(*command.split(), "--pki", "stores", cwd=folder).err
