"""Test imagegen.documents.firstboot_config: member.json and the optional modules."""

import json
from dataclasses import replace

import pytest

from imagegen.cluster.identity import SnapshotRestored
from imagegen.documents import guest
from imagegen.documents.firstboot_config import (
    compose_firstboot_config,
    compose_install_config,
    select_modules,
)
from imagegen.documents.program import join_program
from imagegen.etcd.ids import format_id
from imagegen.media.iso_writer import DISC_LIMIT
from tests.conftest import NOW, make_cluster
from tests.documents.rendered import built, documents, files_of
from tests.helpers.command import spec_of
from tests.helpers.releases import install_section
from tests.specification.specs import PLAIN


def test_member_json_has_the_ids_but_no_secret():
    """Include the IDs that etcd will compute, but no secret."""
    cluster, _ = built("hardened")
    text = files_of(documents("hardened", 1))[guest.CONFIG]["content"]
    config = json.loads(text)
    assert "PRIVATE" not in text
    assert config["member"] == "vault-etcd-2"
    assert config["member_id"] == format_id(cluster.members[1].member_id)
    assert config["cluster_id"] == format_id(cluster.cluster_id)
    assert [member["name"] for member in config["others"]] == ["vault-etcd-1", "vault-etcd-3"]
    assert config["peer_listen"] == ["10.30.0.12", 2380]
    assert config["addresses"] == ["10.30.0.12", "10.20.0.12"]
    assert config["data_disk"]["unit"] == "var-lib-etcd.mount"
    assert config["after_boot"] == "scrub"
    assert config["bootstrap_until"] == "2026-12-31T12:00:00Z"
    assert config["not_before"] < "2026-12-01T12:00:00Z"


def test_etcds_user_owns_the_private_files_in_its_settings():
    """Change the owner of the operator's private files, because user etcd is created later."""
    token = "jwt,pub-key=/etc/jwt.pub,priv-key=/etc/jwt.key,sign-method=RS256"
    cluster = make_cluster(
        f"{PLAIN}pki: {{layout: lab}}\netcd: {{settings: {{ETCD_AUTH_TOKEN: '{token}'}}}}\n"
        "extra_user_data: {write_files: [{path: /etc/jwt.pub}, {path: /etc/jwt.key, "
        "permissions: 0600}, {path: /etc/other, permissions: '0600'}]}\n"
    )
    config = compose_firstboot_config(cluster, cluster.members[0], NOW, "embed")
    assert [file["path"] for file in config["owned"]] == [
        "/etc/etcd/kubernetes-key.pem",
        "/etc/jwt.key",
    ]


def test_a_member_gets_only_the_necessary_modules():
    """Include each optional module only for members that need it."""
    needed = {
        ("icc-etcd", "embed"): {"packages"},
        ("icc-etcd", "split"): {"keys", "packages"},
        ("icc-etcd", "external"): {"keys", "packages"},
        ("release", "embed"): {"release"},
        ("hardened", "split"): {
            "data_disk",
            "kept_state",
            "keys",
            "own_keys",
            "packages",
            "scrub",
            "site_log",
            "site_steps",
        },
    }
    for (example, secrets), modules in needed.items():
        program = files_of(documents(example, secrets=secrets))[guest.PROGRAM]["content"]
        assert program == join_program("firstboot", frozenset(modules))
        assert ("def take_keys(" in program) is ("keys" in modules)
    config = json.loads(files_of(documents("icc-etcd"))[guest.CONFIG]["content"])
    assert select_modules({**config, "snapshot": {"file": "x"}}) == {"snapshot"}
    install = {**config["install"], "packages": [], "files": [{"package": "etcd-server=3.5.16-4"}]}
    assert select_modules({**config, "install": install}) == {"release"}
    assert select_modules({**config, "install": {**install, "files": []}}) == set()
    assert select_modules({**config, "others": []}) == {"alone"}


@pytest.mark.parametrize(
    ("device", "secrets", "can_change"),
    [
        ("/dev/nvme1n1", "split", True),
        ("/dev/sdb", "split", True),
        ("/dev/nvme1n1", "embed", False),
        ("/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol1", "split", False),
    ],
)
def test_disks_whose_order_can_change(device, secrets, can_change):
    """First boot skips the disk with the keys if it can have the data disk's name."""
    cluster = make_cluster(f"{PLAIN}data_disk: {{device: {device}}}\n")
    config = compose_firstboot_config(cluster, cluster.members[0], NOW, secrets, "keys-1")
    assert config["data_disk"].get("skip") == ("keys-1" if can_change else None)
    assert ("disk_order" in select_modules(config)) is can_change


def test_a_release_is_downloaded_through_its_proxy():
    section = install_section("3.6.17").replace("version:", "proxy: 'http://p:3128', version:")
    [file] = compose_install_config(make_cluster(spec_of("c") + section).spec.install)["files"]
    assert file["proxy"] == "http://p:3128"


@pytest.mark.parametrize(("size", "has_disk"), [(DISC_LIMIT, True), (DISC_LIMIT + 1, False)])
def test_a_member_waits_for_a_disk_only_if_the_snapshot_fits(small_cluster, size, has_disk):
    restored = SnapshotRestored(at=NOW, sha256="ab", size=size, bump_revision=0)
    cluster = replace(small_cluster, identity=replace(small_cluster.identity, restored=restored))
    config = compose_firstboot_config(cluster, cluster.members[0], NOW, "embed")
    assert bool(config["snapshot"]["disk"]) is has_disk
