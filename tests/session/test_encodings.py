"""A file as users save it gives the same result as a clean one, or an error with the cause."""

import re
import shutil
from codecs import BOM_UTF8
from textwrap import indent

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)

from imagegen.documents.backup_files import SECRETS
from imagegen.documents.templates import read_shipped
from imagegen.pki.pem import parse_private_key
from imagegen.store.passphrase import change_passphrase
from imagegen.store.store import Store
from tests.builder.sized_specs import SMALL, SSH_KEY
from tests.documents.rendered import built, files_in
from tests.helpers.command import Run

KEY = ec.generate_private_key(ec.SECP256R1())
SPEC = f"""{SMALL}templates: templates
extra_user_data: [site.yaml]
backup:
  repository: sftp:u@host:/etcd
  password_file: password
  environment_file: environment
  ca_file: ca.pem
  ssh_key_file: key
  ssh_host_key: {SSH_KEY}
"""
FILES = {
    "cluster.yaml": SPEC,
    "site.yaml": "#cloud-config\nruncmd: [echo Köln]\n",
    "templates/hosts.j2": f"{read_shipped('hosts.j2')}# Köln\n",
    "templates/user-data.yaml.j2": f"{read_shipped('user-data.yaml.j2')}# ours\n",
    "password": "Köln\n",
    "environment": "A=Köln\n",
    "ca.pem": built("smallest")[1].ca.certificate_pem,
    "key": KEY.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode(),
}
SAME = {
    "BOM": lambda text: text.encode("utf-8-sig"),
    "BOM and CRLF": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
}
OTHER = {
    "UTF-16": lambda text: text.encode("utf-16"),
    "UTF-16 without a BOM": lambda text: text.encode("utf-16-le"),
}
RENDER = ("render", "cluster.yaml", "--member", "demo-1")


@pytest.fixture(scope="module")
def clean(tmp_path_factory):
    folder = tmp_path_factory.mktemp("clean")
    (folder / "templates").mkdir()
    for name, text in FILES.items():
        (folder / name).touch(0o600)
        (folder / name).write_text(text)
    assert Run("build", "cluster.yaml", cwd=folder).status == 0
    return folder


@pytest.fixture
def folder(clean, tmp_path):
    return shutil.copytree(clean, tmp_path / "copy", symlinks=True)


def read_user_data(folder) -> str:
    return (folder / "out/demo/members/demo-1/user-data").read_text()


@pytest.mark.parametrize("form", SAME)
def test_a_bom_and_crlf_change_nothing(form, folder):
    for name, text in FILES.items():
        (folder / name).write_bytes(SAME[form](text))
    assert Run(*RENDER, cwd=folder).out == read_user_data(folder)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("form", OTHER)
@pytest.mark.parametrize("name", FILES)
def test_another_encoding_is_named_and_no_hint_overwrites_the_file(name, form, folder):
    (folder / name).write_bytes(OTHER[form](FILES[name]))
    run = Run("build", "cluster.yaml", "--force", cwd=folder)
    assert run.status == 1
    assert re.search(rf"{name}:? is not UTF-8 text\n(.*\n)*hint: save it as UTF-8", run.err)
    assert not re.search(r"openssl rand|ssh-keygen|>FILE", run.err)


@pytest.mark.parametrize("form", OTHER)
def test_check_names_the_encoding_of_a_spec(form, tmp_path):
    (tmp_path / "c.yml").write_bytes(OTHER[form](SMALL))
    assert "is not UTF-8 text" in Run("check", "c.yml", cwd=tmp_path).err


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("ca.pem", "# Köln\n".encode("cp1252") + FILES["ca.pem"].encode()),
        ("ca.pem", indent(FILES["ca.pem"], "    ").encode()),
        ("key", indent(FILES["key"], "  ").encode()),
        ("key", FILES["key"].rstrip().encode()),
    ],
    ids=["comment", "indented CA", "indented key", "no last newline"],
)
def test_text_around_a_pem_block_changes_nothing(name, content, folder):
    (folder / name).write_bytes(content)
    assert Run(*RENDER, cwd=folder).out == read_user_data(folder)


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("key", b"PuTTY-User-Key-File-3: ssh-ed25519\n", "PuTTY"),
        ("key", SSH_KEY.encode(), "is not PEM"),
        (
            "key",
            KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"a")),
            "has a passphrase",
        ),
        ("ca.pem", FILES["ca.pem"].replace("MII", "").encode(), "cannot be decoded"),
    ],
    ids=["PuTTY", "public key", "passphrase", "damaged CA"],
)
def test_a_file_that_restic_cannot_use_stops_new_seeds_but_no_repair(name, content, cause, folder):
    (folder / name).write_bytes(content)
    build, apply = (Run(word, "cluster.yaml", cwd=folder) for word in ("build", "apply"))
    assert (build.status, cause in build.err) == (1, True)
    assert (apply.status, cause in apply.err) == (0, True)


def test_a_binary_certificate_is_named(folder):
    (folder / "ca.pem").write_bytes(b"\x30\x82\x01\x0a")
    assert "ca.pem is DER, not PEM" in Run("build", "cluster.yaml", cwd=folder).err


def test_restic_gets_the_same_bytes_here_as_on_the_members(folder):
    for name in ("password", "ca.pem", "key"):
        (folder / name).write_bytes(SAME["BOM and CRLF"](FILES[name]).rstrip())
    (restic := folder / "restic").write_text(
        '#!/bin/sh\necho "$RESTIC_PASSWORD" >password_file; echo "[]"\n'
        'for word; do case $word in sftp.command=*) set -- $word; cp -p "$3" ssh_key_file; esac\n'
        'done; cp "$word" ca_file\n'
    )
    restic.chmod(0o700)
    Run("backup", "list", "cluster.yaml", cwd=folder, env={"PATH": f"{folder}:/usr/bin:/bin"})
    on_members = files_in(read_user_data(folder))
    for setting in ("password_file", "ca_file", "ssh_key_file"):
        assert (folder / setting).read_bytes() == on_members[SECRETS[setting]]["content"].encode()
    assert (folder / "ssh_key_file").stat().st_mode & 0o777 == 0o600


def test_init_reads_a_public_key_with_a_bom(tmp_path):
    (tmp_path / "key.pub").write_text(f"{SSH_KEY}\r\n", encoding="utf-8-sig")
    init = "init --cluster a --members 3 --first-address 10.0.0.11 --ssh-key key.pub"
    assert Run(*init.split(), cwd=tmp_path).status == 0
    assert BOM_UTF8 not in (tmp_path / "cluster.yaml").read_bytes()


SET_PASSPHRASE = {
    "build": [
        "build",
        "cluster.yaml",
        "--ca-passphrase-file",
        "passphrase",
        "--pki",
        "new",
        "-o",
        "other",
    ],
    "store": ["store", "passphrase", "cluster.yaml", "--new-passphrase-file", "passphrase"],
}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("command", "stores"), [("build", "new"), ("store", "pki")])
def test_a_new_passphrase_is_the_text_of_its_file(command, stores, folder):
    (folder / "passphrase").write_text("Köln\r\n", encoding="utf-16")
    refused = Run(*SET_PASSPHRASE[command], cwd=folder)
    assert (refused.status, "passphrase: is not UTF-8" in refused.err) == (1, True)
    (folder / "passphrase").write_text("Köln\r\n", encoding="utf-8-sig")
    assert Run(*SET_PASSPHRASE[command], cwd=folder).status == 0
    key = Store(folder / stores, "demo").load_existing().pki.ca.key_pem
    with pytest.raises(ValueError, match="encrypted"):
        parse_private_key(key)
    assert parse_private_key(key, "Köln".encode())


@pytest.mark.slow
@pytest.mark.parametrize("data", [b"\xff\x01\r\nb", BOM_UTF8 + b"a"], ids=["binary", "BOM"])
def test_the_cas_of_a_new_cluster_get_the_bytes_that_open_the_store(data, tmp_path):
    (tmp_path / "cluster.yaml").write_text(SMALL + "pki: {layout: lab}\n")
    Run("build", "cluster.yaml", cwd=tmp_path)
    change_passphrase(store := Store(tmp_path / "pki", "demo"), old=None, new=data)
    (tmp_path / "passphrase").write_bytes(data + b"\n")
    before = store.load_existing().pki.ca
    (tmp_path / "cluster.yaml").write_text(SMALL)
    start_over = ("build", "cluster.yaml", "--new-cluster", "--reissue", "--force")
    run = Run(*start_over, "--ca-passphrase-file", "passphrase", cwd=tmp_path)
    assert run.status == 0, run.err
    for authority in store.load_existing().pki.authorities:
        assert authority != before
        assert parse_private_key(authority.key_pem, data)


@pytest.mark.parametrize("word", [b"a", BOM_UTF8 + b"a"], ids=["text", "bytes"])
def test_a_file_with_a_bom_opens_an_imported_key(word, tmp_path):
    authority = built("smallest")[1].ca
    key, encryption = parse_private_key(authority.key_pem), BestAvailableEncryption(word)
    (tmp_path / "key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption))
    (tmp_path / "ca.pem").write_text(authority.certificate_pem)
    (tmp_path / "passphrase").write_text("a\n", encoding="utf-8-sig")
    imports = "pki: {layout: lab, imports: {ca: {certificate: ca.pem, key: key}}}\n"
    (tmp_path / "cluster.yaml").write_text(SMALL + imports)
    run = Run("build", "cluster.yaml", "--ca-passphrase-file", "passphrase", cwd=tmp_path)
    assert run.status == 0, run.err


def test_a_generated_ca_gets_the_bytes_that_open_an_imported_key(tmp_path):
    word, authority = "grüße".encode("cp1252"), built("smallest")[1].ca
    key, encryption = parse_private_key(authority.key_pem), BestAvailableEncryption(word)
    (tmp_path / "key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption))
    (tmp_path / "ca.pem").write_text(authority.certificate_pem)
    (tmp_path / "passphrase").write_bytes(word + b"\r\n")
    imports = "pki: {imports: {ca: {certificate: ca.pem, key: key}}}\n"
    (tmp_path / "cluster.yaml").write_text(SMALL + imports)
    run = Run("build", "cluster.yaml", "--ca-passphrase-file", "passphrase", cwd=tmp_path)
    assert run.status == 0, run.err
    peer_ca = Store(tmp_path / "pki", "demo").load_existing().pki.peer_ca
    assert parse_private_key(peer_ca.key_pem, word)
