"""imagegen.pki.issue: stored, imported and reissued certificates, and errors."""

from dataclasses import replace
from datetime import timedelta

import pytest

from imagegen.base.problems import ImagegenError, ProblemsError, Severity
from imagegen.pki.issue import check_stored_pki
from imagegen.pki.model import Credential, ImportedPki, Pki, Role
from imagegen.pki.pem import (
    describe_certificate,
)
from imagegen.pki.sign import create_authority, update_crls
from tests.conftest import NOW, make_cluster
from tests.pki.clusters import (
    SERVER_AND_CLIENT,
    SPEC,
    assert_valid_leaf,
    create_cluster,
    issue,
    list_credentials,
    parse,
)


@pytest.mark.parametrize(("layout", "common_name"), [("lab", "icc-etcd"), ("separate", "etcd-2")])
def test_a_client_cannot_have_the_name_of_a_member(layout, common_name):
    """Otherwise etcd could mistake one for the other."""
    clients = f"{{name: prometheus, common_name: {common_name}}}"
    with pytest.raises(ProblemsError) as caught:
        issue(create_cluster(layout, clients=clients))
    [problem] = caught.value.problems
    assert "prometheus" in problem.where
    assert common_name in problem.what
    assert "common_name" in problem.hint


def test_a_member_cannot_be_called_root():
    with pytest.raises(ProblemsError, match="root"):
        issue(make_cluster("cluster: c\nmembers: [{name: root, address: 10.0.0.1}]"))


# --- repeated builds ------------------------------------------------------------------


@pytest.mark.parametrize("layout", ["separate", "lab"])
@pytest.mark.parametrize("reissue", [False, True])
def test_matching_certificates_stay_unchanged(layout, reissue):
    """This also holds with --reissue, and if the CA's key is stored elsewhere."""
    cluster = create_cluster(layout, clients="{name: kube-apiserver}")
    first = issue(cluster)
    assert first.notes
    assert not first.warnings
    offline = replace(first.pki.ca, key_pem=None)
    peer_offline = offline if layout == "lab" else replace(first.pki.peer_ca, key_pem=None)
    stored = replace(first.pki, ca=offline, peer_ca=peer_offline)
    again = issue(cluster, stored, now=NOW + timedelta(days=400), reissue=reissue)
    assert again.pki == stored
    assert again.notes == ()
    assert again.warnings == ()


#: Changes of the spec, and words in the problems that they cause for etcd-1's server leaf.
SPEC_CHANGES = {
    "moved": (
        {"first": "10.240.0.99"},
        ["address 10.240.0.99", "address 10.240.0.11"],
    ),
    "address added": ({"extra": "10.0.0.9"}, ["address 10.0.0.9"]),
    "name added": ({"dns": "etcd.example.org"}, ["name etcd.example.org"]),
    "lifetime": ({"leaf_days": 90}, ["1095 days instead of 90"]),
    "algorithm": ({"algorithm": "ed25519"}, ["ecdsa-p256 instead of ed25519"]),
}


@pytest.mark.parametrize("layout", ["separate", "lab"])
@pytest.mark.parametrize("case", SPEC_CHANGES)
def test_a_changed_spec_stops_the_build_with_all_differences(layout, case):
    change, words = SPEC_CHANGES[case]
    stored = issue(create_cluster(layout)).pki
    with pytest.raises(ProblemsError) as caught:
        issue(create_cluster(layout, **change), stored)
    role = "server" if layout == "separate" else "member"
    problems = [p for p in caught.value.problems if p.where == f"etcd-1 {role} certificate"]
    for problem, word in zip(problems, words, strict=True):
        assert word in problem.what
        assert "--reissue" in problem.hint


@pytest.mark.parametrize("layout", ["separate", "lab"])
@pytest.mark.parametrize("case", SPEC_CHANGES)
def test_reissue_keeps_the_key_unless_the_algorithm_changed(layout, case):
    change, words = SPEC_CHANGES[case]
    stored = issue(create_cluster(layout)).pki
    cluster = create_cluster(layout, **change)
    issued = issue(cluster, stored, reissue=True)
    old, new = stored.members["etcd-1"].server, issued.pki.members["etcd-1"].server
    assert_valid_leaf(new, stored.ca.certificate_pem, SERVER_AND_CLIENT)
    assert issued.pki.ca == stored.ca
    assert new.certificate_pem != old.certificate_pem
    assert (new.key_pem == old.key_pem) == (case != "algorithm")
    role = "server" if layout == "separate" else "member"
    [note] = [note for note in issued.notes if note.startswith(f"etcd-1 {role} certificate: ")]
    assert ("new key" in note) == (case == "algorithm")
    assert all(word in note for word in words)
    assert not issue(cluster, issued.pki).notes
    if case in ("moved", "address added", "name added"):
        assert issued.pki.members["etcd-2"] == stored.members["etcd-2"]
        assert issued.pki.clients == stored.clients


def test_expiry_is_a_warning_then_an_error():
    """Warn for the last 60 days. In both cases, --reissue renews the certificates."""
    cluster = create_cluster(leaf_days=100, clients="")
    stored = issue(cluster).pki
    assert not issue(cluster, stored, now=NOW + timedelta(days=40)).warnings
    late = NOW + timedelta(days=40, seconds=1)
    soon = issue(cluster, stored, now=late)
    assert soon.pki == stored
    assert {p.where for p in soon.warnings} >= {"etcd-1 server certificate"}
    assert all(p.severity is Severity.WARNING and "59 days" in p.what for p in soon.warnings)
    after_expiry = NOW + timedelta(days=101)
    with pytest.raises(ProblemsError) as caught:
        issue(cluster, stored, now=after_expiry)
    assert len(caught.value.problems) == 7
    assert all("2027-03-11" in p.what and "--reissue" in p.hint for p in caught.value.problems)
    for when in (late, after_expiry):
        renewed = issue(cluster, stored, now=when, reissue=True)
        assert not renewed.warnings
        for before, after in zip(
            list_credentials(stored), list_credentials(renewed.pki), strict=True
        ):
            assert after.key_pem == before.key_pem
            assert describe_certificate(after.certificate_pem).not_after == when + timedelta(
                days=100
            )


def test_reissue_keeps_leaves_that_expire_with_their_ca():
    """A new certificate would not be valid for longer."""
    cluster = create_cluster(ca_days=100, leaf_days=100)
    stored = issue(cluster).pki
    late = issue(cluster, stored, now=NOW + timedelta(days=95), reissue=True)
    assert late.pki == replace(stored, clients=late.pki.clients)
    assert {"client-ca", "peer-ca"} <= {p.where for p in late.warnings}


def test_an_expired_ca_cannot_sign():
    cluster = create_cluster(ca_days=100, leaf_days=100)
    stored = issue(cluster).pki
    with pytest.raises(ProblemsError, match="expired"):
        issue(cluster, stored, now=NOW + timedelta(days=101), reissue=True)


def test_a_clock_that_is_behind_stops_the_build():
    cluster = create_cluster()
    with pytest.raises(ProblemsError, match="is not valid before"):
        issue(cluster, issue(cluster).pki, now=NOW - timedelta(days=1))


def replace_credential(pki: Pki, **changes: Credential) -> Pki:
    """Return the PKI with a different credential for etcd-1."""
    member = replace(pki.members["etcd-1"], **changes)
    return replace(pki, members={**pki.members, "etcd-1": member})


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("peer's", "CN=etcd client CA,O=icc-etcd"),
        ("client's", "lacks serverAuth"),
        ("other key", "private key"),
        ("common name", "'etcd-2' instead of 'etcd-1'"),
        ("damaged", "cannot be decoded"),
    ],
)
def test_a_wrong_certificate_is_reported_and_reissued(fault, reason):
    """It can have the wrong CA, role, key or name, or be damaged."""
    cluster = create_cluster()
    valid = issue(cluster).pki
    original = valid.members["etcd-1"].server
    lines = original.certificate_pem.splitlines(keepends=True)
    server = {
        "peer's": valid.members["etcd-1"].peer,
        "client's": valid.client,
        "other key": replace(original, key_pem=valid.members["etcd-2"].server.key_pem),
        "common name": valid.members["etcd-2"].server,
        "damaged": replace(original, certificate_pem="".join(lines[:4] + lines[5:])),
    }[fault]
    assert server is not None
    stored = replace_credential(valid, server=server)
    with pytest.raises(ProblemsError) as caught:
        issue(cluster, stored)
    problems = [p.what for p in caught.value.problems if p.where == "etcd-1 server certificate"]
    assert any(reason in problem for problem in problems)
    fixed = issue(cluster, stored, reissue=True).pki.members["etcd-1"].server
    assert_valid_leaf(fixed, valid.ca.certificate_pem, SERVER_AND_CLIENT)
    assert not issue(cluster, replace_credential(valid, server=fixed)).notes or "key" in reason


def test_a_client_certificate_cannot_have_server_auth():
    cluster = create_cluster()
    good = issue(cluster).pki
    with pytest.raises(ProblemsError, match="has serverAuth"):
        issue(cluster, replace(good, client=good.members["etcd-1"].server))


@pytest.mark.parametrize("reissue", [False, True])
def test_a_damaged_key_is_never_replaced(reissue):
    """Not even with --reissue, because the operator may have a backup of the key."""
    cluster = create_cluster()
    good = issue(cluster).pki
    broken = replace(good.members["etcd-1"].server, key_pem="-----BEGIN PRIVATE KEY-----\nx\n")
    with pytest.raises(ProblemsError) as caught:
        issue(cluster, replace_credential(good, server=broken), reissue=reissue)
    assert "key file is a truncated PEM file" in caught.value.problems[0].what


def test_new_members_and_clients_do_not_change_other_credentials():
    small = make_cluster("cluster: c\nmembers: [{name: a, address: 10.0.0.1}]")
    text = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}, {name: b, address: 10.0.0.2}]\n"
    stored = issue(small).pki
    grown = issue(make_cluster(text + "clients: [{name: prometheus}]"), stored)
    assert grown.pki.members["a"] == stored.members["a"]
    assert grown.pki.client == stored.client
    assert [note.partition(":")[0] for note in grown.notes] == [
        "b server certificate",
        "b peer certificate",
        "client certificate prometheus",
    ]
    assert all("2029-11-30" in note for note in grown.notes)


def test_the_layout_of_a_stored_pki_cannot_change():
    """imagegen neither adds a second CA to a store nor removes one."""
    for before, after in (("lab", "separate"), ("separate", "lab")):
        with pytest.raises(ProblemsError) as caught:
            issue(create_cluster(after), issue(create_cluster(before)).pki, reissue=True)
        [problem] = caught.value.problems
        assert problem.where == "pki.layout"
        assert "--pki" in problem.hint


def test_reissue_replaces_a_shared_key():
    """After layout shared, each member gets its own key."""
    cluster = create_cluster("lab")
    good = issue(cluster).pki
    shared = good.members["etcd-1"]
    stored = replace(good, members=dict.fromkeys(good.members, shared))
    with pytest.raises(ProblemsError, match="another member has the same key"):
        issue(cluster, stored)
    members = issue(cluster, stored, reissue=True).pki.members.values()
    assert len({m.server.key_pem for m in members} | {shared.server.key_pem}) == 4


# --- imported CAs and certificates ----------------------------------------------------


def create_imported_ca(name: str = "ca", algorithm: str = "ecdsa-p384", cluster: str = "corp"):
    return create_authority(name, cluster=cluster, algorithm=algorithm, days=2000, now=NOW)


def test_the_key_of_an_imported_ca_is_not_stored():
    """Leaves can have a different algorithm than the CA."""
    ca = create_imported_ca()
    cluster = create_cluster("lab")
    issued = issue(cluster, imported=ImportedPki(ca=ca))
    assert issued.pki.ca.key_pem is None
    assert issued.pki.peer_ca is issued.pki.ca
    assert_valid_leaf(issued.pki.members["etcd-1"].server, ca.certificate_pem, SERVER_AND_CLIENT)
    assert issued.pki.peer_common_name == "icc-etcd"
    again = issue(cluster, issued.pki, imported=ImportedPki(ca=ca))
    assert (again.pki, again.notes) == (issued.pki, ())


def test_a_different_ca_requires_reissue():
    """Otherwise members would not trust each other."""
    cluster = create_cluster("lab")
    stored = issue(cluster).pki
    ca = create_imported_ca()
    with pytest.raises(ProblemsError) as caught:
        issue(cluster, stored, imported=ImportedPki(ca=ca))
    assert any(p.where == "pki.imports" for p in caught.value.problems)
    issued = issue(cluster, stored, imported=ImportedPki(ca=ca), reissue=True)
    for name, member in issued.pki.members.items():
        assert_valid_leaf(member.server, ca.certificate_pem, SERVER_AND_CLIENT)
        assert member.server.key_pem == stored.members[name].server.key_pem


def test_importing_the_stored_ca_keeps_its_key():
    """The store keeps the key if pki.imports names its own CA."""
    cluster = create_cluster("lab")
    stored = issue(cluster).pki
    bare = replace(stored.ca, key_pem=None)
    again = issue(cluster, stored, imported=ImportedPki(ca=bare))
    assert again.pki == stored
    assert not again.notes


def create_import(common_name: str, ca_name: str = "lab") -> tuple[ImportedPki, Pki]:
    """Create credentials to import, without the key of their CA."""
    text = SPEC.replace("icc-etcd", common_name).format(
        layout="lab",
        algorithm="ecdsa-p256",
        first="10.240.0.11",
        extra="",
        dns="",
        ca_days=3650,
        leaf_days=1095,
        clients="",
    )
    pki = issue(make_cluster(text)).pki
    bare = replace(pki.ca, key_pem=None)
    return ImportedPki(ca=bare, members=pki.members, client=pki.client), pki


def test_imported_credentials_are_not_changed():
    imported, original = create_import("kubernetes")
    cluster = create_cluster("lab", clients="")
    issued = issue(cluster, imported=imported)
    assert issued.pki.members == original.members
    assert issued.pki.client == original.client
    assert issued.pki.peer_common_name == "kubernetes"
    assert not issued.warnings
    assert not issue(cluster, issued.pki, imported=imported).notes
    newer, _ = create_import("kubernetes")
    replaced = issue(
        cluster, issued.pki, imported=replace(imported, members=newer.members, ca=imported.ca)
    )
    assert any(note.startswith("etcd-1 member certificate") for note in replaced.notes)


def test_clients_with_the_members_certificate_cause_a_warning():
    """In the lab, etcdctl uses the members' certificate, so etcd cannot distinguish them."""
    imported, original = create_import("kubernetes")
    same = replace(imported, client=original.members["etcd-1"].server)
    issued = issue(create_cluster("lab", clients=""), imported=same)
    assert issued.pki.peer_common_name is None
    [warning] = issued.warnings
    assert warning.severity is Severity.WARNING
    assert "peer port" in warning.what


def test_without_a_ca_key_clients_must_be_imported():
    imported, _ = create_import("kubernetes")
    without_client = replace(imported, client=None)
    issued = issue(create_cluster("lab", clients=""), imported=without_client)
    assert issued.pki.client is None
    assert "neither a client certificate" in issued.warnings[0].what
    with pytest.raises(ImagegenError, match="cannot sign: the private key of"):
        issue(create_cluster("lab"), imported=without_client)


def test_a_reissued_certificate_leaves_the_key_file_as_it_is():
    pki = issue(create_cluster()).pki
    client = replace(pki.client, key_pem=f"a comment\n{pki.client.key_pem}")
    new = issue(create_cluster(leaf_days=100), replace(pki, client=client), reissue=True).pki.client
    assert new.certificate_pem != client.certificate_pem
    assert new.key_pem == client.key_pem


def test_a_revoked_certificate_cannot_be_imported():
    cluster = create_cluster()
    pki = issue(cluster).pki
    revoked = {Role.SERVER: {parse(pki.client.certificate_pem).serial_number: NOW}}
    pki = update_crls(pki, revoked, cluster="c", now=NOW)
    with pytest.raises(ImagegenError, match="is revoked"):
        issue(cluster, pki, imported=ImportedPki(client=pki.client))


def test_a_check_names_the_certificates_that_a_build_has_to_save():
    stored, other = (issue(create_cluster(clients="")).pki for _ in range(2))
    cluster, imported = create_cluster(clients="{name: new}"), ImportedPki(client=other.client)
    problems = check_stored_pki(cluster, stored, imported, NOW)
    assert [problem.where.split()[-1] for problem in problems] == ["client", "new"]
