"""Test imagegen.documents.contents: the files that user-data writes."""

import json
import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Credential, MemberCredentials
from imagegen.pki.pem import parse_certificates
from tests.conftest import EXAMPLES, NOW, make_cluster, require_program
from tests.documents.rendered import RENDERED, built, documents, files_of
from tests.helpers.cloud_init import VERSIONS, run_in
from tests.helpers.guest_root import GuestRoot


@pytest.mark.parametrize("example", RENDERED)
def test_each_member_gets_its_own_credentials(example):
    """Write every file in etcd's settings for this member, and only keys as private files."""
    cluster, pki = built(example)
    for index, member in enumerate(cluster.members):
        node = documents(example, index)
        files = files_of(node)
        settings = parse_env(files[guest.ETCD_DEFAULTS]["content"])
        credentials = pki.members[member.name]
        assert files[settings["ETCD_CERT_FILE"]]["content"] == credentials.server.certificate_pem
        assert files[settings["ETCD_KEY_FILE"]]["content"] == credentials.server.key_pem
        assert files[settings["ETCD_TRUSTED_CA_FILE"]]["content"] == pki.ca.certificate_pem
        assert files[settings["ETCD_PEER_CERT_FILE"]]["content"] == credentials.peer.certificate_pem
        assert files[settings["ETCD_PEER_KEY_FILE"]]["content"] == credentials.peer.key_pem
        assert (
            files[settings["ETCD_PEER_TRUSTED_CA_FILE"]]["content"] == pki.peer_ca.certificate_pem
        )
        holding = {path for path, file in files.items() if "PRIVATE KEY-----" in file["content"]}
        assert holding == {settings["ETCD_KEY_FILE"], settings["ETCD_PEER_KEY_FILE"]}
        assert {files[path]["permissions"] for path in holding} == {"0600"}
        assert "PRIVATE KEY" not in node.meta_data + node.network_config


@pytest.mark.parametrize("secrets", ["split", "external"])
@pytest.mark.parametrize("example", RENDERED)
def test_keys_outside_user_data(example, secrets):
    """Keep private keys out of all documents, but include their certificates."""
    node = documents(example, secrets=secrets)
    embedded = files_of(documents(example))
    assert "PRIVATE KEY-----" not in node.user_data + node.meta_data + node.network_config
    files = files_of(node)
    folder = node.cluster.spec.pki.directory
    assert embedded.keys() - files.keys() == {f"{folder}/{name}" for name in node.keys}
    assert files.keys() - embedded.keys() == {guest.KEYS_UNIT}
    for name, text in node.keys.items():
        assert text == embedded[f"{folder}/{name}"]["content"]
    config = json.loads(files[guest.CONFIG]["content"])
    assert config["keys"]["secrets"] == secrets
    assert "PRIVATE" not in repr(node)


@pytest.mark.programs
def test_the_path_unit_for_keys_is_valid(tmp_path):
    """Create a valid path unit that starts first boot."""
    program = require_program("systemd-analyze")
    for secrets in ("split", "external"):
        unit = files_of(documents("smallest", secrets=secrets))[guest.KEYS_UNIT]["content"]
        (tmp_path / "imagegen-keys.path").write_text(unit)
        service = "[Service]\nExecStart=/bin/true\n"
        (tmp_path / "imagegen-firstboot.service").write_text(service)
        run = subprocess.run(
            [program, "verify", "--man=no", "imagegen-keys.path"],
            cwd=tmp_path, capture_output=True, text=True, check=False,
            env={"SYSTEMD_UNIT_PATH": f"{tmp_path}:", "PATH": "/usr/bin:/bin"},
        )  # fmt: skip
        assert not [line for line in run.stderr.splitlines() if "imagegen-keys" in line]
        waited = re.findall("^PathExists=(.*)$", unit, flags=re.M)
        assert waited
        assert all(path.startswith(("/dev/disk/by-label/keys-", "/etc/etcd/")) for path in waited)


def test_every_file_belongs_to_root_and_has_a_quoted_mode():
    """Use root as the owner, because user etcd does not exist yet, and quote the mode."""
    for file in yaml.safe_load(documents("hardened").user_data)["write_files"]:
        assert file.get("owner", "root:root") == "root:root"
        assert re.fullmatch("0[0-7]{3}", file.get("permissions", "0644"))
        assert file["path"].startswith("/")


@pytest.mark.parametrize("example", RENDERED)
def test_settings_are_complete(example):
    """Parse /etc/default/etcd by systemd's rules, and compare it with the cluster's settings."""
    cluster, pki = built(example)
    for index, member in enumerate(cluster.members):
        text = files_of(documents(example, index))[guest.ETCD_DEFAULTS]["content"]
        has_crl = not cluster.one_credential
        assert parse_env(text) == cluster.settings(member, pki.peer_common_name, crl=has_crl)


def test_hosts_map_every_member_and_none_to_loopback():
    """Map a member's own name to its address, not to 127.0.1.1."""
    files = files_of(documents("icc-etcd"))
    lines = [line.split() for line in files["/etc/hosts"]["content"].splitlines() if line]
    names = {name: words[0] for words in lines for name in words[1:]}
    assert names["icc-etcd-1"] == "10.240.0.11"
    assert names["icc-etcd-5"] == "10.240.0.15"
    assert yaml.safe_load(documents("icc-etcd").user_data)["manage_etc_hosts"] is False


def test_hosts_may_name_the_loopback_address_too():
    """Accept an entry for the loopback address in the spec; a fuzzer found this error."""
    text = (EXAMPLES / "smallest.yaml").read_text()
    cluster = make_cluster(text + "hosts: [{address: '::1', names: [here, local]}]\n")
    credentials = issue_pki(cluster, stored=None, now=NOW).pki
    node = render_node(cluster, cluster.members[0], credentials, Templates())
    lines = files_of(node)["/etc/hosts"]["content"].splitlines()
    assert [line for line in lines if line.startswith("::1 ")][-1] == "::1 here local"


@pytest.mark.programs
def test_units_pass_systemd(tmp_path):
    """Check the units with systemd itself."""
    program = require_program("systemd-analyze")
    files = files_of(documents("hardened"))
    for path, file in files.items():
        if path.startswith("/etc/systemd/system/"):
            target = tmp_path / path.removeprefix("/etc/systemd/system/")
            target.parent.mkdir(exist_ok=True)
            # The programs exist only on the guest.
            target.write_text(
                re.sub(r"^(Exec\w+=\+?)\S+", r"\1/bin/true", file["content"], flags=re.M)
            )
    (tmp_path / "etcd.service").write_text("[Service]\nType=notify\nExecStart=/bin/true\n")
    units = ["etcd.service", "imagegen-firstboot.service", "var-lib-etcd.mount"]
    run = subprocess.run(
        [program, "verify", "--man=no", *units],
        cwd=tmp_path, capture_output=True, text=True, check=False,
        env={"SYSTEMD_UNIT_PATH": f"{tmp_path}:", "PATH": "/usr/bin:/bin"},
    )  # fmt: skip
    complaints = [line for line in run.stderr.splitlines() if str(tmp_path) in line]
    assert not complaints


def test_any_pem_text_survives():
    """Copy a certificate exactly, whatever its line ends and line lengths."""
    cluster, pki = built("icc-etcd")
    odd = "Bag Attributes\r\n\tlocalKeyID: 01 \r\n-----BEGIN CERTIFICATE-----\r\nMIIB \n"
    own = pki.members["icc-etcd-1"].server
    certificate = parse_certificates(own.certificate_pem) and own.certificate_pem + odd
    credential = Credential(certificate_pem=certificate, key_pem=own.key_pem)
    changed = replace(
        pki, members={"icc-etcd-1": MemberCredentials(server=credential, peer=credential)}
    )
    node = render_node(cluster, cluster.members[0], changed, Templates())
    assert files_of(node)["/etc/etcd/kubernetes.pem"]["content"] == certificate


_WRITTEN = """
import os, sys, yaml
from cloudinit.config import cc_write_files
modes = []

def look(event, details):
    if event == "open" and str(details[0]).endswith("-key.pem") and details[2] & os.O_WRONLY:
        modes.append(oct(os.stat(details[0]).st_mode & 0o777))

sys.addaudithook(look)
for file in yaml.safe_load(sys.stdin):
    cc_write_files.write_files("test", [file], "root:root")
result = modes
"""


@pytest.mark.parametrize("version", VERSIONS)
def test_cloud_init_never_makes_a_key_readable(version, tmp_path):
    """Create a private file before cloud-init writes it, because it sets the mode afterwards."""
    config = yaml.safe_load(documents("icc-etcd").user_data)
    keys = [file for file in config["write_files"] if file["path"].endswith("-key.pem")]
    root = GuestRoot(tmp_path)
    root.run_commands(config["bootcmd"])
    for file in keys:
        file["path"] = str(root.locate(file["path"]))
    assert run_in(version, _WRITTEN, yaml.safe_dump(keys).encode()) == ["0o600"] * len(keys)
    for file in keys:
        assert Path(file["path"]).read_text() == file["content"]
