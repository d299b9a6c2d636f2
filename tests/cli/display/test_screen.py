"""imagegen.cli.display.screen: each question stays on the screen until it is answered."""

import re

import pytest

from imagegen.pki.pem import is_encrypted, parse_private_key
from tests.harness.namespaces.ssh_server import ADDRESS, JUMP_HOST, PASSWORD
from tests.helpers.command import Run
from tests.helpers.quotations import not_prose
from tests.helpers.terminal import Terminal

SECRET = "correct-horse"
#: Only a command that has become root on the machine finds out that it lacks this ID.
INSTANCE_ID = r"a-[0-9a-f]{16}-g1"


@pytest.fixture
def encrypted(tmp_path):
    """Return a directory with a store whose CA keys have a passphrase."""
    (tmp_path / "c.yaml").write_text("cluster: c\nmembers: [{name: a, address: 127.0.0.9}]\n")
    assert not Run("build", "c.yaml", cwd=tmp_path, env={"IMAGEGEN_CA_PASSPHRASE": SECRET}).status
    return tmp_path


@pytest.mark.slow
def test_the_passphrase_is_asked_for_once_and_only_to_sign(encrypted):
    with Terminal("imagegen build c.yaml && imagegen certs renew c.yaml --debug", encrypted) as tty:
        tty.answer("Passphrase of the CA key:", "mistyped")
        tty.answer("That passphrase is incorrect", SECRET)
        screen = tty.finish()
    assert screen.count("Passphrase of") == 2
    assert SECRET not in screen
    files = filter(lambda path: path.is_file(), encrypted.rglob("*"))
    assert not any(SECRET.encode() in file.read_bytes() for file in files)


@pytest.mark.slow
def test_without_a_terminal_the_passphrase_is_not_asked_for(encrypted):
    with Terminal("imagegen certs renew c.yaml </dev/null", encrypted) as tty:
        assert "--ca-passphrase-file" in tty.finish(status=1)
    piped = f"echo {SECRET} | imagegen certs renew c.yaml --ca-passphrase-file -"
    with Terminal(piped, encrypted) as tty:
        assert "saved the certificates" in tty.finish()


@pytest.mark.slow
@pytest.mark.parametrize("option", ["", "--new-passphrase-file -"])
def test_the_present_passphrase_comes_before_the_new_one(encrypted, option):
    with Terminal(f"imagegen store passphrase c.yaml {option}", encrypted) as tty:
        assert "New" not in tty.answer("Passphrase of the CA key:", SECRET)
        tty.answer("New passphrase", "another")
        tty.answer("Repeat", "another")
        tty.finish()
    assert parse_private_key((encrypted / "pki/c/peer-ca-key.pem").read_text(), b"another")


@pytest.mark.slow
def test_a_new_ca_gets_the_typed_passphrase(encrypted):
    with Terminal("imagegen certs rotate-ca c.yaml --peer --offline", encrypted) as tty:
        tty.answer("Passphrase of the CA key:", SECRET)
        tty.finish()
    key = (encrypted / "pki/c/rotation-ca-key.pem").read_text()
    assert is_encrypted(key)
    assert parse_private_key(key, SECRET.encode())


@pytest.mark.slow
def test_a_backup_leaves_the_question_of_the_next_program_alone(encrypted):
    ask = "printf 'Enter passphrase: '; cat >backup; printf '> '; read -r _ </dev/tty"
    with Terminal(f"imagegen store backup - | {{ {ask}; }}", encrypted) as tty:
        assert tty.answer("Enter passphrase: >", "") == "Enter passphrase: >"
        tty.finish()


@pytest.fixture
def site(ssh_server, ssh_config, tmp_path):
    """Return a function that builds a member, and returns the command that sends its keys."""

    def build(ssh: str) -> str:
        members = f"[{{name: a, address: {ADDRESS}}}]"
        spec = f"cluster: one\nmembers: {members}\nsecrets: external\nssh: {{{ssh}}}\n"
        (tmp_path / "c.yaml").write_text(spec)
        assert not Run("build", "c.yaml", cwd=tmp_path).status
        return "imagegen member send-keys c.yaml --wait 0s"

    return build


@pytest.mark.programs
def test_the_questions_of_ssh_stay_visible(site, ssh_config, tmp_path):
    (tmp_path / "known").write_text("")
    ssh_config.write_text(f"{ssh_config.read_text()}Host {ADDRESS}\nPubkeyAuthentication no\n")
    with Terminal(site(f"user: u, jump_host: {JUMP_HOST}"), tmp_path) as tty:
        for host in (JUMP_HOST, ADDRESS):
            question = tty.answer("(yes/no", "yes").rpartition("authenticity")[2]
            assert host in question
            assert "SHA256:" in question
        tty.answer("password:", PASSWORD)
        screen = tty.finish(status=1)  # the machine has no seed
    assert screen.count(not_prose("key fingerprint is")) == 2
    assert "password:" in screen
    assert re.search(INSTANCE_ID, screen)


@pytest.mark.programs
def test_without_a_terminal_a_jump_host_does_not_ask(site, tmp_path):
    (tmp_path / "known").write_text("")
    with Terminal(site(f"jump_host: {JUMP_HOST}") + " </dev/null", tmp_path) as tty:
        assert f"error[login]: jump host {JUMP_HOST}" in tty.finish(status=1)


@pytest.mark.programs
def test_the_question_for_sudo_stays_visible(site, ssh_server, tmp_path):
    ssh_server.allow_sudo("")
    with Terminal(site("user: u") + " --debug", tmp_path) as tty:
        tty.answer("sudo", PASSWORD)
        screen = tty.finish(status=1)  # the machine has no seed
    assert re.search(INSTANCE_ID, screen)
    assert PASSWORD not in screen
