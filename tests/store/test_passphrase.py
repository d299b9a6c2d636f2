"""`imagegen store passphrase`, and how the CA keys are encrypted."""

import subprocess
from pathlib import Path

import pytest

from imagegen.base import files
from imagegen.pki import key_encryption
from imagegen.pki.pem import (
    KEY_MAKERS,
    encode_private_key,
    is_encrypted,
    name_key_file,
    parse_private_key,
)
from imagegen.store.generation import ROTATION_CA
from imagegen.store.passphrase import change_passphrase
from tests.conftest import require_program
from tests.helpers.project import Project, create_project

COMMAND = "store passphrase cluster.yaml"


@pytest.fixture
def project(tmp_path: Path, monkeypatch) -> Project:
    monkeypatch.setattr(key_encryption, "ROUNDS", 200)
    for name in ("one", "two"):
        (tmp_path / name).write_text(name)
    return create_project(tmp_path)


def read_keys(project: Project, passphrase: bytes | None = None) -> dict[Path, str]:
    """Return the CA keys of all generations, which must have this passphrase."""
    texts = {p: p.read_text() for p in project.store.path.glob("generations/*/*ca-key.pem")}
    assert len(texts) >= 4
    assert {is_encrypted(text) for text in texts.values()} == {bool(passphrase)}
    return {p: encode_private_key(parse_private_key(t, passphrase)) for p, t in texts.items()}


def test_set_change_and_remove(project):
    keys, history = read_keys(project), project.succeed("store history cluster.yaml").out
    project.succeed(f"{COMMAND} --new-passphrase-file one")
    assert read_keys(project, b"one") == keys
    assert project.succeed("store history cluster.yaml").out == history
    assert "cannot be decrypted" in project.refuse(f"{COMMAND} --new-passphrase-file two")
    project.succeed(f"{COMMAND} --ca-passphrase-file one --new-passphrase-file two")
    assert read_keys(project, b"two") == keys
    project.succeed(f"{COMMAND} --ca-passphrase-file two --remove")
    assert read_keys(project) == keys


@pytest.mark.sampled(1)
@pytest.mark.parametrize("written", range(4))
def test_the_same_command_finishes_an_interrupted_change(project, written, monkeypatch):
    keys, replace_file, calls = read_keys(project), files.replace_file, iter(range(written))
    change_passphrase(project.store, old=None, new=b"one")

    def replace_some(*arguments, **options):
        if next(calls, None) is None:
            raise KeyboardInterrupt
        replace_file(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(files, "replace_file", replace_some)
        with pytest.raises(KeyboardInterrupt):
            change_passphrase(project.store, old=b"one", new=b"two")
    change_passphrase(project.store, old=b"one", new=b"two")
    assert read_keys(project, b"two") == keys


@pytest.mark.slow
def test_a_damaged_key_of_an_old_generation_is_only_reported(project):
    (project.store.path / "generations/1/peer-ca-key.pem").write_text("lost")
    warnings = project.succeed(f"{COMMAND} --new-passphrase-file one").err
    assert "generations/1/peer-ca-key.pem: was not changed" in warnings


@pytest.mark.sampled(1)
@pytest.mark.parametrize("command", ["build --force", "certs renew"])
def test_a_passphrase_for_unencrypted_keys_causes_a_warning(project, command):
    warnings = project.succeed(f"{command} cluster.yaml --ca-passphrase-file one").err
    assert "imagegen store passphrase" in warnings


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["ecdsa-p256", "rsa-2048"])
def test_openssl_reads_the_key_after_600000_rounds(algorithm):
    key = KEY_MAKERS[algorithm]()

    def openssl(*arguments: str) -> str:
        command = (require_program("openssl"), *arguments)
        return subprocess.check_output(command, input=text, text=True)

    text = encode_private_key(key, b"secret")
    assert f":{600_000:06X}\n" in openssl("asn1parse")
    assert openssl("pkey", "-passin", "pass:secret") == encode_private_key(key)


@pytest.mark.slow
def test_the_second_ca_of_a_rotation_gets_the_passphrase(project):
    project.succeed("certs rotate-ca cluster.yaml --peer --offline")
    keys = read_keys(project)
    assert name_key_file(ROTATION_CA) in {path.name for path in keys}
    project.succeed(f"{COMMAND} --new-passphrase-file one")
    assert read_keys(project, b"one") == keys


def test_a_key_that_cannot_be_read_back_replaces_no_file(project, monkeypatch):
    keys = read_keys(project)
    monkeypatch.setattr("hashlib.pbkdf2_hmac", lambda *_: bytes(32))
    assert "was not saved" in project.refuse(f"{COMMAND} --new-passphrase-file one")
    assert read_keys(project) == keys
