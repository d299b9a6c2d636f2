"""List the generations of a store and return to an older one."""

import json
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509

from imagegen.base.problems import ImagegenError
from imagegen.pki.chain import is_issued_by
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Role
from imagegen.pki.pem import parse_certificates, parse_revoked_serials
from imagegen.pki.sign import create_authority, sign_crl, update_crls
from imagegen.store import store as store_module
from imagegen.store.history import list_generations, restore_generation
from imagegen.store.identity import build_record
from imagegen.store.record import ObservedStatus
from imagegen.store.store import Store
from tests.conftest import NOW, make_cluster
from tests.helpers.command import Run
from tests.store.contents import TWO, load, make_contents, read_files, save

LATER = NOW + timedelta(days=9)


@pytest.fixture
def store(tmp_path: Path) -> Store:
    return Store(tmp_path / "pki", "c")


def record_status(store: Store, revision: int) -> ObservedStatus:
    """Record a status of the cluster in the store."""
    record = load(store).record
    event = ObservedStatus(
        at=LATER, cluster_id=record.cluster_id, members=record.members,
        raft_term=2, raft_index=revision, revision=revision,
    )  # fmt: skip
    with store.lock():
        store.record_event(event)
    return event


def test_history_describes_each_generation(store):
    record, pki = make_contents(TWO + "clients: [{name: backup}]\n")
    save(store, record, pki)
    other = issue_pki(make_cluster(TWO), stored=None, now=NOW).pki
    save(store, record, replace(pki, members=pki.members | {"b": other.members["b"]}))
    crl = sign_crl(pki.ca, {5: NOW}, name="c:client-crl", now=NOW)
    save(store, record, replace(load(store).pki, crl_pem=crl))
    new_record = build_record(make_cluster(TWO, token="another"))
    save(store, replace(new_record, store_id="1" * 32), load(store).pki)
    generations = list_generations(store)
    assert [generation.number for generation in generations] == [1, 2, 3, 4]
    assert [generation.current for generation in generations] == [False, False, False, True]
    assert [generation.changes for generation in generations] == [
        ("store created",), ("members: b",), ("client-crl.pem",), ("new cluster ID",),
    ]  # fmt: skip
    assert generations[0].cluster_id == record.cluster_id != generations[3].cluster_id


def test_undo_a_mistaken_new_cluster(store):
    """The old record returns, including the status that the cluster reported."""
    record, pki = make_contents()
    save(store, record, pki)
    event = record_status(store, 7)
    old_record = load(store).record
    save(store, replace(build_record(make_cluster(TWO, token="another")), store_id="1" * 32), pki)
    before = read_files(store.path / "generations")
    done = restore_generation(store, 1, now=LATER)
    assert (done.restored_generation, done.previous_generation, done.warnings) == (1, 2, ())
    assert load(store).record == old_record
    assert load(store).record.events == (event,)
    assert load(store).pki == pki
    after = read_files(store.path / "generations")
    assert before.items() < after.items()
    assert store.current_generation == 3
    with pytest.raises(ImagegenError, match="identical to the current generation"):
        restore_generation(store, 1, now=LATER)
    assert read_files(store.path / "generations") == after


def test_recorded_status_is_kept(store):
    record, pki = make_contents()
    save(store, record, pki)
    save(store, record, make_contents()[1])
    event = record_status(store, 7)
    restore_generation(store, 1, now=LATER)
    assert load(store).pki == pki
    assert load(store).record.events == (event,)


@pytest.mark.parametrize("rotated", [False, True])
def test_revoked_certificates_stay_revoked(store, rotated):
    """The restored CAs sign the CRLs of both ports."""
    record, pki = make_contents()
    save(store, record, pki)
    new = create_authority("client-ca", cluster="c", algorithm="ecdsa-p256", days=9, now=NOW)
    later = replace(pki, ca=new) if rotated else pki
    revoked = {Role.SERVER: {5: NOW, 6: LATER}, Role.PEER: {7: LATER}}
    later = update_crls(later, revoked, cluster="c", now=NOW)
    save(store, record, later)
    restore_generation(store, 1, now=LATER)
    stored = load(store).pki
    assert stored.ca.certificate_pem == pki.ca.certificate_pem
    assert {5: NOW, 6: LATER}.items() <= parse_revoked_serials(stored.crl_pem).items()
    assert {7: LATER}.items() <= parse_revoked_serials(stored.peer_crl_pem).items()
    assert stored.probe
    probe = parse_certificates(stored.probe.certificate_pem)[0]
    assert probe.serial_number in parse_revoked_serials(stored.crl_pem)
    crl = x509.load_pem_x509_crl((stored.crl_pem or "").encode())
    for authority in parse_certificates(pki.ca.certificate_pem):
        assert crl.is_signature_valid(authority.public_key())
        assert is_issued_by(probe, authority)


def test_return_from_a_damaged_generation(store):
    """This works without the `current` link too. Lost revocations get a warning."""
    record, pki = make_contents()
    save(store, record, pki)
    save(
        store,
        record,
        replace(pki, crl_pem=sign_crl(pki.ca, {5: NOW}, name="c:client-crl", now=NOW)),
    )
    (store.path / "generations/2/cluster.json").write_text("")
    (store.path / "generations/2/client-crl.pem").write_text("")
    with pytest.raises(ImagegenError, match=r"cluster\.json") as caught:
        store.load()
    assert "imagegen store use" in caught.value.problems[0].hint
    (store.path / "current").unlink()
    done = restore_generation(store, 1, now=LATER)
    assert len(done.warnings) == 2
    assert done.previous_generation == 0
    assert "generation 2" in done.warnings[1].hint
    assert load(store).pki == pki
    assert (store.path / "cluster.json").is_file()


def test_damaged_record_does_not_look_like_a_new_cluster(store):
    record, pki = make_contents(TWO + "clients: [{name: backup}]\n")
    other = issue_pki(make_cluster(TWO), stored=None, now=NOW).pki
    save(store, record, pki)
    save(store, record, replace(pki, members=pki.members | {"b": other.members["b"]}))
    (store.path / "generations/2/cluster.json").write_text("")
    done = restore_generation(store, 1, now=LATER)
    assert (done.restored_generation, done.previous_generation) == (1, 0)
    assert [generation.changes for generation in list_generations(store)] == [
        ("store created",), ("unreadable record", "members: b"), ("members: b",),
    ]  # fmt: skip


def test_generations_that_cannot_be_used(store):
    with pytest.raises(ImagegenError, match=str(store.path)):
        restore_generation(store, 1, now=NOW)
    assert not store.path.exists()
    record, pki = make_contents()
    save(store, record, pki)
    save(store, record, make_contents()[1])
    before = read_files(store.path)
    (store.path / "generations/1/members/a/peer.pem").unlink()
    for number, message in ((3, "generation 3"), (2, "generation 2"), (1, r"peer\.pem")):
        with pytest.raises(ImagegenError, match=message):
            restore_generation(store, number, now=NOW)
    assert before.items() >= read_files(store.path).items()


def test_old_private_keys_are_deleted(store, monkeypatch):
    """Their certificates are kept for revocation. A generation without keys cannot be used."""
    monkeypatch.setattr(store_module, "KEEPS_KEYS", 3)
    record, pki = make_contents()
    for _ in range(5):
        save(store, record, replace(make_contents()[1], ca=pki.ca, passwords={"app": "secret"}))
    assert len(list(store.path.glob("generations/*/passwords.json"))) == 3
    assert [generation.has_keys for generation in list_generations(store)] == [False] * 2 + [
        True
    ] * 3
    issued = [(role, owner) for role, owner, _ in store.list_issued_certificates()]
    assert issued.count((Role.CLIENT, "client")) == 5
    with pytest.raises(ImagegenError, match="private keys"):
        restore_generation(store, 2, now=NOW)
    restore_generation(store, 3, now=NOW)


@pytest.mark.slow
def test_history_commands(tmp_path):
    """Find a mistaken build in the history, undo it and rebuild the output."""
    (tmp_path / "c.yaml").write_text(TWO.replace("10.0.0.", "127.99.8."))
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
    assert Run("build", "c.yaml", "--new-cluster", "--force", cwd=tmp_path).status == 0
    listed = json.loads(Run("store", "history", "c.yaml", "--json", cwd=tmp_path).out)
    assert [item["current"] for item in listed] == [False, True]
    dry = Run("store", "use", 1, "c.yaml", "--dry-run", cwd=tmp_path)
    assert listed[0]["cluster_id"] in dry.out
    assert json.loads(Run("store", "history", "c.yaml", "--json", cwd=tmp_path).out) == listed
    done = Run("store", "use", 1, "c.yaml", cwd=tmp_path)
    assert ": imagegen store use 2 c.yaml" in done.out
    built = Run("build", "c.yaml", "--force", cwd=tmp_path)
    assert built.status == 0, built.err
    assert f"cluster ID {listed[0]['cluster_id']}" in built.out
    shown = Run("store", "history", "c.yaml", cwd=tmp_path).out.splitlines()
    assert len(shown) == 4
    assert shown[-1].endswith("(in use)")
