"""A spec and its files cannot make restic run a program on the operator's machine."""

from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.operations.data.backup import list_backups
from imagegen.session.load import load_spec
from tests.conftest import NOW
from tests.helpers.command import spec_of

BACKUP = "backup: {repository: /srv/b, password_file: password, environment_file: restic.env}\n"


def run_restic(folder: Path, variables: str) -> str:
    """Return the environment that restic gets."""
    (folder / "cluster.yaml").write_text(spec_of("c") + BACKUP)
    (folder / "password").write_text("secret")
    (folder / "restic.env").write_text(variables)
    (folder / "restic").write_text(f"#!/bin/sh\n/usr/bin/env >{folder}/seen; echo []\n")
    (folder / "restic").chmod(0o755)
    list_backups(load_spec(folder / "cluster.yaml", now=NOW), {"PATH": str(folder)})
    return (folder / "seen").read_text()


def test_restic_gets_only_credentials(tmp_path):
    names = ("RESTIC_PASSWORD_COMMAND", "LD_PRELOAD", "PATH", "AWS_CONFIG_FILE", "RCLONE_CONFIG")
    hostile = "".join(f"{name}=hostile\n" for name in names)
    seen = run_restic(tmp_path, f"{hostile}AWS_ACCESS_KEY_ID=etcd\n")
    assert "AWS_ACCESS_KEY_ID=etcd" in seen
    assert "hostile" not in seen


def test_an_address_cannot_have_options_for_rclone(tmp_path):
    with pytest.raises(ImagegenError, match="rclone options"):
        run_restic(tmp_path, "RESTIC_REPOSITORY=rclone::sftp,ssh=program:path\n")
