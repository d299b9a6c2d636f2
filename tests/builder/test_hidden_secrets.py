"""On a terminal, `render` hides the same secrets as a preview. A pipe gets them all."""

from base64 import b64encode

import pytest

from tests.builder.sized_specs import SSH_PRIVATE_KEY
from tests.helpers.command import Run, run_on_terminal

ENCODED_KEY = b64encode(b"-----BEGIN PRIVATE KEY-----\nMIG\n-----END PRIVATE KEY-----\n").decode()
SPEC = """
cluster: c
authentication: true
members: [{name: a, address: 10.0.0.1}]
clients: [{name: backup, access: root}]
install:
  mode: release
  release: {version: 3.6.18, sha256: {amd64: DIGEST}, proxy: "http://u:SECRET-release@p.example"}
  apt: {proxy: "http://u:SECRET-apt@proxy.example.org"}
backup:
  repository: sftp:u@host:/etcd
  password_file: password
  environment_file: environment
  ssh_key_file: key
  ssh_host_key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA
  client: backup
extra_user_data:
  chpasswd: {users: [{name: root, password: SECRET-login, type: text}]}
  write_files:
    - {path: /srv/token, permissions: "0600", content: SECRET-file}
    - {path: /srv/key, encoding: b64, content: ENCODED_KEY}
    - {path: /srv/motd, content: public text}
""".replace("DIGEST", "ab" * 32).replace("ENCODED_KEY", ENCODED_KEY)
FILES = {
    "password": "SECRET-restic",
    "environment": "AWS_SECRET_ACCESS_KEY=SECRET-storage",
    "key": SSH_PRIVATE_KEY,
}
RENDER = ("render", "c.yaml", "--member", "a")


@pytest.fixture
def secrets(tmp_path):
    """Build the spec, and return a part of each secret in its user-data."""
    for name, text in {"c.yaml": SPEC, **FILES}.items():
        (tmp_path / name).write_text(text)
    assert (build := Run("build", "c.yaml", cwd=tmp_path)).status == 0, build.err
    keys = ("members/a/server-key", "members/a/peer-key", "clients/backup-key", "jwt-key")
    lines = [(tmp_path / f"pki/c/{key}.pem").read_text().splitlines()[2] for key in keys]
    words = ("release", "apt", "login", "file", "restic", "storage")
    return [
        *lines,
        ENCODED_KEY,
        SSH_PRIVATE_KEY.splitlines()[2],
        *(f"SECRET-{word}" for word in words),
    ]


def test_a_terminal_does_not_get_any_secret(secrets, tmp_path):
    status, output = run_on_terminal(*RENDER, cwd=tmp_path)
    assert (status, "public text" in output) == (0, True), output
    assert [secret for secret in secrets if secret in output] == []
    piped = Run(*RENDER, cwd=tmp_path).out
    assert piped == (tmp_path / "out/c/members/a/user-data").read_text()
    assert [secret for secret in secrets if secret not in piped] == []


@pytest.mark.slow
def test_encoded_secrets_are_refused_even_without_keys(secrets, tmp_path):
    encoded = (*RENDER, "--secrets", "external", "--encoding", "base64")
    assert run_on_terminal(*encoded, cwd=tmp_path)[0] == 1
    assert run_on_terminal(*encoded, "--show-secrets", cwd=tmp_path)[0] == 0
    assert run_on_terminal(*encoded, "--document", "meta-data", cwd=tmp_path)[0] == 0
