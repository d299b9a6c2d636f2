"""First boot waits until all of its private files have arrived."""

from pathlib import Path

import pytest

from imagegen.on_member.firstboot import keys
from tests.on_member.firstboot.surroundings import read_console, write


@pytest.fixture
def disk(config, credentials, progress):
    """Move the keys to the directory at which first boot mounts their disk."""
    folder = Path(config["state_dir"], "keys")
    folder.mkdir()
    for key in (Path(credentials["client_key"]), Path(credentials["peer_key"])):
        key.rename(folder / key.name)
    return folder


def test_files_arrive_one_by_one(config, credentials, progress, disk, clock):
    with pytest.raises(SystemExit):
        keys.take_keys(config, progress)
    assert credentials["client_key"] in read_console(config)
    token_key = f"{config['root']}/jwt-key.pem"
    config["owned"].append({"path": token_key})
    (disk / "server-key.pem").rename(credentials["client_key"])
    clock.events = [
        lambda: (disk / "peer-key.pem").rename(credentials["peer_key"]),
        lambda: write(config, token_key),
    ]
    keys.take_keys(config, progress)
    for path in (credentials["peer_key"], token_key):
        assert f"{path} is missing" in read_console(config)


def test_all_secrets_of_a_disk_become_private_files(config, progress, disk, tmp_path, monkeypatch):
    monkeypatch.setattr(keys, "CONFIG", tmp_path / "etc/imagegen/member.json")
    for path in ("dev/disk/by-label/keys-1", disk / "jwt-key.pem", disk / "backup-password"):
        write(config, path)
    keys.take_keys(config, progress)
    key = Path(config["tls"]["peer_key"])
    for path in (key, key.with_name("jwt-key.pem"), tmp_path / "etc/imagegen/backup-password"):
        assert path.stat().st_mode & 0o777 == 0o600
