"""imagegen.operations.drift: `diff --ssh` names each difference, and its remedy removes it."""

import json
import shlex
from unittest.mock import Mock

import jsonschema
import pytest

from imagegen.base.package_files import load_schema
from imagegen.documents import guest
from imagegen.operations.drift import cluster as cluster_comparison
from imagegen.operations.drift.difference import DifferenceKind
from imagegen.pki.pem import parse_certificates
from imagegen.pki.sign import create_authority
from tests.conftest import NOW
from tests.harness.simulation.operator import add_backups
from tests.helpers.command import edit, tree
from tests.helpers.kinds import list_kinds
from tests.helpers.schemas import forbid_more_fields

DIFF = ("diff", "cluster.yaml", "--ssh", "--exit-code")
APPLY = ("apply", "cluster.yaml", "--ssh", "--yes")
CA, CRL = "/etc/etcd/ca.pem", "/etc/etcd/client-crl.der"


def list_differences(cluster) -> list[dict[str, str]]:
    done = cluster.try_imagegen(*DIFF, "--json")
    document = json.loads(done.stdout)
    jsonschema.validate(document, forbid_more_fields(load_schema("operations/drift/differences")))
    assert done.returncode == (2 if document["differences"] else 0), done.stderr
    return document["differences"]


def append(path, text: str) -> None:
    path.write_text(path.read_text() + text)


def create_foreign_ca() -> str:
    authority = create_authority("ca", cluster="other", algorithm="ecdsa-p256", days=9999, now=NOW)
    return authority.certificate_pem


#: Each change on member b, with the kind and the subject of its difference.
CHANGES = {
    ("setting", "ETCD_CLIENT_CERT_AUTH"): lambda at: edit(
        at(guest.ETCD_DEFAULTS), "ETCD_CLIENT_CERT_AUTH=true\n", ""
    ),
    ("unknown-setting", "ETCD_MAX_WALS"): lambda at: append(
        at(guest.ETCD_DEFAULTS), "ETCD_MAX_WALS=7\n"
    ),
    ("unknown-ca", CA): lambda at: append(at(CA), create_foreign_ca()),
    ("certificate", "/etc/etcd/server.pem"): lambda at: append(
        at("/etc/etcd/server.pem"), at(CA).read_text()
    ),
    ("key", "/etc/etcd/peer-key.pem"): lambda at: append(at("/etc/etcd/peer-key.pem"), "\n"),
    ("permissions", "/etc/etcd/peer-key.pem"): lambda at: at("/etc/etcd/peer-key.pem").chmod(0o644),
    ("permissions", guest.PROGRAM): lambda at: at(guest.PROGRAM).chmod(0o644),
    ("file", guest.PROGRAM): lambda at: append(at(guest.PROGRAM), "pass\n"),
    ("file", guest.NEEDRESTART): lambda at: at(guest.NEEDRESTART).unlink(),
    ("file", guest.ETCD_DROPIN): lambda at: append(at(guest.ETCD_DROPIN), "User=root\n"),
    ("unwanted-file", guest.BACKUP_TIMER): lambda at: at(guest.BACKUP_TIMER).touch(),
}


def test_an_untouched_cluster_has_no_differences_and_nothing_changes(simulated):
    before = tree(simulated.folder)
    assert "a, b, c: no differences" in simulated.imagegen(*DIFF)
    assert tree(simulated.folder) == before


def test_all_changes_are_named_at_once(simulated):
    for change in CHANGES.values():
        change(simulated["b"].server.locate)
    assert {(item["kind"], item["subject"]) for item in list_differences(simulated)} == {*CHANGES}


@pytest.mark.parametrize(
    ("is_existing", "page"), [(False, "give-a-member-a-new-seed"), (True, "existing uninstall")]
)
def test_a_lost_configuration_is_named_before_etcd_needs_it(simulated, is_existing, page):
    if is_existing:
        simulated["b"].write(guest.EXISTING, b"")
    simulated["b"].server.locate(guest.CONFIG).unlink()
    [difference] = list_differences(simulated)
    assert (difference["member"], difference["subject"]) == ("b", guest.CONFIG)
    assert page in difference["remedy"]


def test_a_stricter_mode_is_not_a_difference(simulated):
    simulated["b"].server.locate(guest.PROGRAM).chmod(0o500)
    assert list_differences(simulated) == []


def test_a_chain_is_described_by_its_first_certificate(simulated):
    locate, path = simulated["b"].server.locate, "/etc/etcd/server.pem"
    CHANGES["certificate", path](locate)
    leaf, _ = parse_certificates(locate(path).read_text())
    assert f"serial {leaf.serial_number:x}," in simulated.imagegen(*DIFF, status=2)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "subject"), CHANGES)
def test_a_change_is_named_and_its_remedy_removes_it(simulated, kind, subject):
    CHANGES[kind, subject](simulated["b"].server.locate)
    [difference] = list_differences(simulated)
    assert (difference["member"], difference["kind"], difference["subject"]) == ("b", kind, subject)
    command = shlex.split(difference["remedy"].replace("SPEC", "cluster.yaml"))[1:]
    if command != [*APPLY[:-1]]:
        assert shlex.join(command) in simulated.imagegen(*APPLY)
        assert list_differences(simulated) == [difference]
    simulated.imagegen(*command, "--yes")
    assert list_differences(simulated) == []


@pytest.mark.slow
def test_a_retired_ca_and_an_old_crl_are_replaced(simulated):
    server, rotate = simulated["b"].server, ("certs", "rotate-ca", "cluster.yaml", "--client")
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--serial", "7", *APPLY[2:])
    simulated.imagegen(*rotate, *APPLY[2:])
    simulated.imagegen(*rotate, "--next", *APPLY[2:])
    assert list_differences(simulated) == []  # step 2 changes only the order of the CAs
    earlier = {path: server.locate(path).read_bytes() for path in (CA, CRL, guest.STAMP)}
    for _ in range(2):
        simulated.imagegen(*rotate, "--next", *APPLY[2:])
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--serial", "8", *APPLY[2:])
    for path, content in earlier.items():
        simulated["b"].write(path, content)
    simulated["b"].restart()
    assert [(d["kind"], d["subject"]) for d in list_differences(simulated)] == [
        ("ca", CA),
        ("crl", CRL),
    ]
    assert "retired" in simulated.imagegen(*APPLY)
    assert list_differences(simulated) == []
    assert server.authorities[""].count(b"BEGIN") == 1


@pytest.mark.slow
def test_a_setting_differs_until_etcd_runs_with_it(simulated):
    append(simulated.path, "etcd: {quota: 4GiB}\n")
    simulated.imagegen("build", "cluster.yaml", "--force")
    simulated.imagegen("apply", "cluster.yaml")
    append(
        simulated["b"].server.locate(guest.ETCD_DEFAULTS), f"ETCD_QUOTA_BACKEND_BYTES={4 << 30}\n"
    )
    output = simulated.imagegen(*DIFF, status=2)
    assert f"a, c: ETCD_QUOTA_BACKEND_BYTES is not set in {guest.ETCD_DEFAULTS}" in output
    assert "b: ETCD_QUOTA_BACKEND_BYTES is not set in the running etcd" in output
    simulated.imagegen(*DIFF[:-1])
    simulated.run_scripts("apply")
    simulated.imagegen(*DIFF)


def test_another_version_than_the_spec_has(simulated):
    edit(simulated.path, "distribution: debian-13\n", "etcd: {version: '3.6'}\n")
    assert {item["kind"] for item in list_differences(simulated)} == {"version"}
    assert "the spec asks for 3.6" in simulated.imagegen("status", "cluster.yaml")


def test_a_member_that_cannot_be_asked_is_not_equal(simulated):
    simulated.power_off("c")
    done = simulated.try_imagegen(*DIFF, "--json")
    assert done.returncode == 1
    assert [problem["where"] for problem in json.loads(done.stdout)["unchecked"]] == ["c"]


@pytest.mark.parametrize("command", ["status", "diff"])
def test_a_full_disk_is_a_warning(simulated, command):
    simulated["b"].server.free_space = 12 << 20
    output = simulated.imagegen(command, "cluster.yaml", "--ssh")
    assert (
        list_kinds(output, about="warning[disk")
        == list_kinds(output, about=" b: its")
        == ["disk-full"]
    )


def test_the_schema_describes_every_kind():
    fields = load_schema("operations/drift/differences")["properties"]["differences"]["items"]
    assert all(kind in fields["properties"]["kind"]["description"] for kind in DifferenceKind)


def test_a_report_does_not_contain_secrets(simulated, monkeypatch):
    add_backups(simulated)
    simulated.imagegen("apply", "--ssh", "--yes")
    spy = Mock(wraps=cluster_comparison.compare_members)
    monkeypatch.setattr(cluster_comparison, "compare_members", spy)
    simulated.imagegen("diff", "--ssh")
    files = spy.call_args.args[1].states["a"].report["files"]
    assert files["/etc/etcd/server.pem"]["content"]
    for path in ("/etc/etcd/server-key.pem", guest.BACKUP_PASSWORD):
        assert not files[path]["content"]


def test_a_process_with_arguments_and_an_overdue_restart_are_named(simulated):
    simulated["b"].write("/proc/1/cmdline", b"etcd\0--log-level=debug\0")
    simulated["c"].write(guest.PENDING, b"")
    found = [(item["member"], item["kind"]) for item in list_differences(simulated)]
    assert found == [("b", "arguments"), ("c", "restart")]


def test_one_apply_repairs_permissions_and_units(simulated):
    for (kind, _), change in CHANGES.items():
        if kind in ("permissions", "file", "unwanted-file"):
            change(simulated["b"].server.locate)
    simulated.imagegen(*APPLY)
    assert list_differences(simulated) == []
