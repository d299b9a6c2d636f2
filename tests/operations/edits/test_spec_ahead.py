"""Commands work with what the members have, although the spec has other storage, files or ports."""

import json

import pytest

from imagegen.documents import guest
from imagegen.on_member.scripts.spec_ahead import find_own_url
from tests.helpers.command import edit
from tests.helpers.kinds import list_kinds

from .operator import APPLY, RENEW, UPGRADE, Operator, make_spec
from .rows import change, pin

DISK = {"data_disk": {"device": "/dev/disk/by-id/virtio-etcd"}}
RELEASE = {"install": {"mode": "release", "release": pin("3.5.37")}}
WITHOUT_DISK = {"data_disk": None, "etcd.data_directory": "/var/lib/etcd/data"}
#: The settings with which a cluster was built, and an edit of its storage.
STORAGE_EDITS = {
    "no disk": (DISK, {"data_disk": None}),
    "no disk, but its directory": (DISK, WITHOUT_DISK),
    "a disk": ({}, DISK),
    "data directory": ({}, {"etcd.data_directory": "/srv/etcd"}),
    "WAL": ({}, {"etcd.wal_directory": "/var/lib/etcd/wal"}),
}
NEW_LABEL = {"label": (DISK, {"data_disk.label": "other"})}


def start(tmp_path, *settings: dict) -> Operator:
    spec = make_spec()
    for values in settings:
        change(spec, values)
    return Operator(tmp_path, spec)


def read_units(operator: Operator) -> list[str]:
    servers, paths = operator.cluster.etcd.servers, (guest.ETCD_UNIT, guest.ETCD_DROPIN)
    files = (server.locate(path) for server in servers for path in paths)
    return [file.read_text() for file in files if file.exists()]


@pytest.mark.parametrize("name", STORAGE_EDITS)
def test_an_upgrade_refuses_other_storage(name, tmp_path):
    before, after = STORAGE_EDITS[name]
    operator = start(tmp_path, before)
    units = read_units(operator)
    change(operator.spec, after | RELEASE)
    assert "other-directory" in list_kinds(operator.run(UPGRADE, status=1))
    assert (operator.count_starts(), read_units(operator)) == ([0, 0, 0], units)
    operator.spec = make_spec(**before, **RELEASE)
    operator.run(UPGRADE)


@pytest.mark.parametrize(("old", "new"), [({}, RELEASE), (RELEASE, {"install": None})])
def test_a_rollback_restores_the_unit_and_its_dropin(tmp_path, old, new):
    spec = make_spec(**old)
    if old:
        spec["install"] = {"mode": "release", "release": pin("3.5.35")}
    operator = Operator(tmp_path, spec)
    for name in "abc":
        server = operator.cluster[name].server
        server.fails_with = frozenset({"3.5.36", "3.5.37"})
        edit(server.locate(guest.ETCD_DROPIN), "RestartSec=5", "RestartSec=7")
        if old:
            operator.cluster[name].write("/usr/bin/etcd", b"3.5.16")
    units = read_units(operator)
    change(operator.spec, new)
    assert "rolled-back" in list_kinds(operator.run(UPGRADE, status=1))
    assert read_units(operator) == units
    operator.check_power_cut()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", STORAGE_EDITS | NEW_LABEL)
def test_a_new_generation_with_other_storage_warns(name, tmp_path):
    before, after = (STORAGE_EDITS | NEW_LABEL)[name]
    operator = start(tmp_path, before)
    change(operator.spec, after)
    changes = json.loads(operator.run("diff --json").partition("\n}")[0] + "}")["changes"]
    assert {item["effect"] for item in changes if item["what"] != guest.PROGRAM} == {"replace"}
    operator.run("build --refresh")
    change(operator.spec, {"members.generation": 2})
    assert "other-directory" in list_kinds(operator.run("build --force"), about=" c: ")
    operator.spec = make_spec(**before)
    output = operator.run("build --force")
    assert "other-directory" not in list_kinds(output)
    assert "Give c" not in output


def test_a_new_generation_with_the_same_storage_does_not_warn(tmp_path):
    operator = start(tmp_path, DISK)
    change(operator.spec, {"members.generation": 2, "data_disk.device": "/dev/disk/by-id/other"})
    assert "other-directory" not in list_kinds(operator.run("build --force"))


def test_a_member_that_has_taken_such_a_seed_needs_another_one(tmp_path):
    operator = start(tmp_path)
    change(operator.spec, {"members.generation": 2, "etcd.data_directory": "/srv/etcd"})
    operator.run("build --force")
    operator.cluster.stop("c")
    edit(operator.cluster["c"].server.locate(guest.ETCD_DEFAULTS), "=/var/lib/etcd", "=/srv/etcd")
    del operator.spec["etcd"]
    [difference] = operator.list_differences("setting")
    assert "`generation` again" in difference["remedy"]


@pytest.mark.parametrize("is_edited", [False, True])
def test_no_hint_copies_a_unit_without_the_mount(tmp_path, is_edited):
    operator = start(tmp_path, DISK)
    if is_edited:
        edit(operator.cluster["b"].server.locate(guest.ETCD_DROPIN), "Sec=5", "Sec=7")
    change(operator.spec, WITHOUT_DISK)
    output = operator.run("diff --ssh")
    assert "`data_disk`" in output
    assert "imagegen render" not in output


def test_a_disk_that_the_next_boot_would_not_mount_is_found(tmp_path):
    operator = start(tmp_path, DISK)
    assert not operator.list_differences()
    operator.cluster["b"].server.forgotten_units = frozenset({"var-lib-etcd.mount"})
    [difference] = operator.list_differences()
    assert (difference["member"], difference["kind"]) == ("b", "mount")
    assert "RequiresMountsFor=" in difference["remedy"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "values", [{"directory": "/etc/etcd/pki"}, {"files": {"peer_key": "a.key"}}]
)
def test_the_scripts_of_apply_install_renamed_files(tmp_path, values):
    operator = start(tmp_path)
    operator.run("certs revoke --serial 7 --ssh --yes")
    operator.spec["pki"] = values
    assert "only-new-machines" not in list_kinds(operator.run("diff --ssh"))
    operator.run("apply")
    operator.cluster.run_scripts("apply")
    assert not operator.list_differences()


def test_renamed_files_stop_a_renewal_but_not_a_revocation(tmp_path):
    operator = start(tmp_path)
    operator.spec["pki"] = {"directory": "/etc/etcd/pki"}
    operator.run("certs revoke --serial 7 --ssh --yes")
    assert "imagegen apply" in operator.run(RENEW, status=1).rpartition("hint: ")[2]
    operator.run(APPLY)
    assert not operator.list_differences()


@pytest.mark.parametrize("options", ["", "--new-keys"])
def test_a_renewal_works_before_apply_has_changed_the_port(tmp_path, options):
    operator = start(tmp_path)
    change(operator.spec, {"etcd.client_port": 2479, "domain": "example.org"})
    assert "needs-reissue" in list_kinds(operator.run(APPLY, status=1))
    assert "imagegen apply" in operator.run(f"{RENEW} {options}")
    operator.run(APPLY)
    assert not operator.list_differences()
    operator.run("status")


@pytest.mark.parametrize("changes", [{"install": None}, {"install": {"mode": "preinstalled"}}])
def test_diff_warns_if_a_new_machine_would_get_an_older_etcd(tmp_path, changes):
    operator = start(tmp_path, {"install": {"mode": "release", "release": pin("3.6.18")}})
    assert "older-spec" not in list_kinds(operator.run("diff --ssh"))
    change(operator.spec, changes)
    assert "older-spec" in list_kinds(operator.run("diff --ssh"))
    change(operator.spec, {"etcd.version": "3.6"})
    assert "older-spec" not in list_kinds(operator.run("diff --ssh"))


@pytest.mark.parametrize(
    ("listening", "expected"),
    [
        ("https://[fd00::1]:1,https://[::1]:1", "https://[fd00::1]:1"),
        ("https://[::]:1", "https://[fd00::1]:1"),
        ("https://[fd00::2]:2,https://[::1]:2", "https://[::1]:2"),
        ("", "https://[fd00::1]:2"),
    ],
)
def test_a_script_asks_etcd_where_it_listens(listening, expected):
    assert find_own_url("https://[fd00::1]:2", listening) == expected


def test_renamed_files_stop_an_upgrade_with_the_same_advice(tmp_path):
    operator = start(tmp_path)
    change(operator.spec, {"pki.directory": "/etc/etcd/pki"} | RELEASE)
    assert "unapplied" in list_kinds(operator.run(UPGRADE, status=1))
    assert operator.count_starts() == [0, 0, 0]
    operator.run(APPLY)
    operator.run(UPGRADE)


NEWER = {"install": {"mode": "release", "release": pin("3.6.18")}}
ONLY_1_2, ONLY_1_3 = {"ETCD_TLS_MAX_VERSION": "TLS1.2"}, {"ETCD_TLS_MIN_VERSION": "TLS1.3"}
ECDSA, RSA = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
SUITES = "ETCD_CIPHER_SUITES"


def replace_b(operator: Operator, status: int) -> str:
    member_id = operator.cluster["b"].server.member_id
    return operator.run(
        f"member replace cluster.yaml b --id {member_id:x} --reissue", status=status
    )


@pytest.mark.parametrize(("before", "after"), [(ONLY_1_3, ONLY_1_2), (ONLY_1_2, ONLY_1_3)])
def test_no_member_is_removed_for_a_seed_that_could_not_join(tmp_path, before, after):
    operator = start(tmp_path, NEWER, {"etcd.settings": before})
    listed = operator.cluster.etcd.listed
    change(operator.spec, {"etcd.settings": after})
    assert "members-would-reject" in list_kinds(replace_b(operator, status=1))
    assert operator.cluster.etcd.listed == listed
    change(operator.spec, {"etcd.settings": before})
    replace_b(operator, status=0)


@pytest.mark.parametrize(("limit", "status"), [(ONLY_1_2, 1), ({}, 0)])
def test_another_kind_of_key_needs_its_suite_only_with_tls_1_2(tmp_path, limit, status):
    operator = start(tmp_path, NEWER, {"etcd.settings": limit | {SUITES: ECDSA}})
    change(
        operator.spec, {"pki.algorithm": "rsa-2048", "etcd.settings": {SUITES: f"{RSA},{ECDSA}"}}
    )
    assert ("members-would-reject" in list_kinds(replace_b(operator, status))) == bool(status)


def test_no_member_is_added_that_could_not_join(tmp_path):
    operator = start(tmp_path, NEWER, {"etcd.settings": ONLY_1_3})
    change(operator.spec, {"etcd.settings": ONLY_1_2})
    operator.spec["members"].append({"name": "d", "address": "192.0.2.14"})
    assert "members-would-reject" in list_kinds(operator.run("member add cluster.yaml d", status=1))
    assert len(operator.cluster.etcd.listed) == 3


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (ONLY_1_3, {}),
        ({}, ONLY_1_2),
        (ONLY_1_2 | {SUITES: ECDSA}, ONLY_1_2 | {SUITES: f"{RSA},{ECDSA}"}),
    ],
)
def test_a_harmless_edit_does_not_block_a_replacement(tmp_path, before, after):
    operator = start(tmp_path, NEWER, {"etcd.settings": before})
    change(operator.spec, {"etcd.settings": after})
    replace_b(operator, status=0)
