"""What a login takes from the settings that `ssh -G` prints."""

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.ssh.ssh_errors import suggest_remedy
from imagegen.ssh.ssh_login import SshLogin


@pytest.mark.parametrize(
    ("setting", "command"),
    [
        ("none", None),
        ("jump-%h", None),
        ("jump", "ssh jump"),
        ("first,ssh://ann@[2001:db8::1]:23", "ssh -l ann -p 23 -J first 2001:db8::1"),
    ],
)
def test_the_last_jump_host_gets_its_own_login(monkeypatch, setting, command):
    monkeypatch.setattr(SshLogin, "settings", {"proxyjump": setting})
    jump = SshLogin(host="a").find_jump_login()
    assert (jump and jump.command) == command


@pytest.mark.parametrize(
    ("settings", "name"), [({}, "a"), ({"port": "23"}, "[a]:23"), ({"hostkeyalias": "b"}, "b")]
)
def test_the_name_in_known_hosts(monkeypatch, settings, name):
    monkeypatch.setattr(SshLogin, "settings", settings)
    assert SshLogin(host="a").known_host == name


def test_the_user_in_the_spec_is_suggested_only_for_members(monkeypatch):
    monkeypatch.setattr(SshLogin, "settings", {})
    login = SshLogin(host="a")
    assert "ssh.user" in suggest_remedy("Permission denied", login)
    assert "ssh.user" not in suggest_remedy("Permission denied", login, is_jump_host=True)


def test_a_missing_ssh_is_named(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ImagegenError, match="cannot run ssh"):
        SshLogin(host="a").find_jump_login()
