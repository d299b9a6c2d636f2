"""What other programs and file systems do to a store and to its backup."""

import fcntl
import shutil

import pytest

from imagegen import Options, build_cluster, load_spec
from imagegen.base import files
from tests.conftest import EXAMPLES, NOW
from tests.helpers.command import Run


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("original", "name"),
    [
        ("clients/client.pem", "client (conflicted copy).pem"),
        ("clients/client.pem", "client.sync-conflict-20261201-101010-abcdefg.pem"),
        ("clients/client.pem", "client-LAPTOP.pem"),
        ("members/a/peer.pem", "peer 2.pem"),
        ("cluster.json", "cluster.json.orig"),
    ],
)
def test_a_copy_from_a_sync_program_is_ignored_and_named(simulated, original, name):
    path = simulated.pki / simulated.spec.cluster / "current" / original
    shutil.copy(path, path.with_name(name))
    assert f"{name}: was ignored" in simulated.imagegen("certs", "list", "cluster.yaml")
    simulated.imagegen("store", "backup", "stores.tgz")
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--client", "app")


def test_the_first_build_warns_if_modes_have_no_effect(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "set_mode", lambda file, _: files.os.chmod(file, 0o777))
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    built = build_cluster(load_spec(EXAMPLES / "smallest.yaml", now=NOW), options)
    assert any("other users can read" in warning.what for warning in built.warnings)


def test_macos_is_asked_to_flush_the_disk(tmp_path, monkeypatch):
    commands = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda _, command: commands.append(command))
    files.write_new_file(tmp_path / "key", b"")
    files.sync_directory(tmp_path)
    assert commands == [51, 51]


def test_an_encrypted_backup_is_not_called_damaged(tmp_path):
    (tmp_path / "my stores.age").write_bytes(b"age-encryption.org/v1\n-> scrypt")
    run = Run("store", "restore", "my stores.age", cwd=tmp_path)
    assert run.status == 1
    assert "age --decrypt 'my stores.age' | imagegen store restore -" in run.err
