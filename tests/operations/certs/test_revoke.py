"""Select certificates and revoke them."""

from datetime import datetime
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives.serialization import Encoding

from imagegen.base.problems import ImagegenError, Severity
from imagegen.builder.prepare import prepare
from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.operations.certs.certificate_selection import RevocationRequest
from imagegen.operations.certs.renew import RenewalRequest as Renewal
from imagegen.operations.certs.renew import renew
from imagegen.operations.certs.revoke import plan_revocation, revoke
from imagegen.pki.model import Leaf, Pki, Role
from imagegen.pki.pem import KEY_MAKERS, parse_certificates, parse_revoked_serials
from imagegen.pki.sign import Signer, create_authority
from imagegen.store.generation import PEER_PROBE, PROBE
from imagegen.store.store import Store
from tests.conftest import NOW
from tests.fixtures.older import put_in_place
from tests.helpers.command import Run, tree
from tests.operations.certificate_store import LAB, BuiltStore
from tests.operations.servers import serving

TWO = (
    "cluster: small\n"
    "members: [{name: a, address: 127.99.9.1}, {name: b, address: 127.99.9.2}]\n"
    "clients: [{name: backup}]\n"
)


@pytest.fixture
def place(tmp_path: Path) -> BuiltStore:
    return BuiltStore(tmp_path, TWO)


def serial(pem: str) -> int:
    return parse_certificates(pem)[0].serial_number


def lists(place: BuiltStore) -> tuple[dict[int, datetime], ...]:
    """Return the entries of both CRLs, without the probes."""
    pki, store = place.pki, Store(place.options(NOW).pki, "small")
    probes = {
        serial(text) for n in (PROBE, PEER_PROBE) for text in store.read_file_history(f"{n}.pem")
    }
    return tuple(
        {
            number: date
            for number, date in parse_revoked_serials(crl).items()
            if number not in probes
        }
        for crl in (pki.crl_pem, pki.peer_crl_pem)
    )


def signed_elsewhere(place: BuiltStore, authority: str = "ca") -> str:
    """Sign a certificate with one of the store's CAs, and do not save it there."""
    leaf = Leaf(owner="x", role=Role.CLIENT, common_name="by hand", days=9)
    signer = Signer(getattr(place.pki, authority), None)
    return signer.sign(leaf, KEY_MAKERS["ecdsa-p256"](), NOW)


# --- selection ------------------------------------------------------------------------


@pytest.mark.parametrize(("authority", "port"), [("ca", 0), ("peer_ca", 1)])
def test_revoke_a_certificate_from_a_file(place, authority, port):
    """It may be PEM or DER. Its CA determines the port at which it is revoked."""
    text = signed_elsewhere(place, authority)
    path = place.folder / "theirs.crt"
    path.write_bytes(parse_certificates(text)[0].public_bytes(Encoding.DER))
    revoke(place.loaded, place.options(NOW), RevocationRequest(certificates=(path,)))
    assert [set(found) for found in lists(place)][port] == {serial(text)}
    assert not lists(place)[1 - port]
    path.write_text("Bag Attributes\n" + text)
    again = revoke(place.loaded, place.options(NOW), RevocationRequest(certificates=(path,)))
    assert again.added == ()


def test_unknown_serial_is_revoked_at_both_ports(place):
    revoke(place.loaded, place.options(NOW), RevocationRequest(serials=(0xBAD,)))
    assert [set(found) for found in lists(place)] == [{0xBAD}, {0xBAD}]
    assert "ETCD_PEER_CRL_FILE" in place.script("revoke", "a")


def test_serial_of_a_stored_certificate(place):
    number = serial(place.pki.clients["backup"].certificate_pem)
    done = revoke(place.loaded, place.options(NOW), RevocationRequest(serials=(number,)))
    assert [entry.of for entry in done.added] == [f"serial {number:x}"]
    assert [set(found) for found in lists(place)] == [{number}, set()]
    assert "ETCD_PEER_CRL_FILE=" not in place.script("revoke", "a")


def test_all_refused_certificates_are_reported_at_once(place):
    foreign = create_authority("ca", cluster="x", algorithm="ecdsa-p256", days=9, now=NOW)
    files = {
        "ca.pem": place.pki.ca.certificate_pem,
        "foreign.pem": Signer(foreign, None).sign(
            Leaf(owner="x", role=Role.CLIENT, common_name="x", days=1),
            KEY_MAKERS["ecdsa-p256"](),
            NOW,
        ),
        "junk.pem": "junk",
    }
    for name, text in files.items():
        (place.folder / name).write_text(text)
    in_use = serial(place.pki.members["a"].peer.certificate_pem)
    before = tree(place.folder)
    request = RevocationRequest(
        clients=("nobody",),
        members=("nobody", "a"),
        serials=(in_use,),
        certificates=tuple(place.folder / name for name in (*files, "missing.pem")),
    )
    with pytest.raises(ImagegenError) as caught:
        revoke(place.loaded, place.options(NOW), request)
    places = [problem.where.rpartition("/")[2] for problem in caught.value.problems]
    assert sorted(places) == sorted(
        ["--client", "--member", "member a", f"serial {in_use:x}", *files, "missing.pem"]
    )
    assert all(problem.hint for problem in caught.value.problems)
    assert tree(place.folder) == before


# --- members --------------------------------------------------------------------------


@pytest.mark.sampled(1)
@pytest.mark.parametrize("layout", ["", LAB])
def test_revoke_old_keys_of_a_member(tmp_path, layout):
    """Each certificate is revoked at the port that accepts it; current ones are not revoked."""
    place = BuiltStore(tmp_path, TWO + layout)
    stolen = place.pki.members["a"]
    renew(place.loaded, place.options(NOW), Renewal(members=("a",)))  # for the stolen keys
    same_key = place.pki.members["a"]
    renew(place.loaded, place.options(NOW), Renewal(members=("a",), new_keys=True))
    renew(place.loaded, place.options(NOW), Renewal(members=("a",)))
    revoke(place.loaded, place.options(NOW), RevocationRequest(members=("a",)))
    servers = {serial(item.server.certificate_pem) for item in (stolen, same_key)}
    peers = {serial(item.peer.certificate_pem) for item in (stolen, same_key)}
    assert [set(found) for found in lists(place)] == [servers, peers]
    before = place.pki
    prepared = prepare(place.loaded, place.options(NOW))
    assert place.pki == before
    assert prepared.notes == ()
    assert seed_settings(place) >= {"ETCD_CLIENT_CRL_FILE", "ETCD_PEER_CRL_FILE"}


def seed_settings(place: BuiltStore) -> set[str]:
    """Return the names of a new member's etcd settings. Check that the CRL files exist."""
    run = Run("render", place.spec, "--member", "a", "--now", NOW.isoformat(), cwd=place.folder)
    assert run.status == 0, run.err
    files = {file["path"]: file["content"] for file in yaml.safe_load(run.out)["write_files"]}
    settings = parse_env(files[guest.ETCD_DEFAULTS])
    assert all(path in files for name, path in settings.items() if name.endswith("CRL_FILE"))
    return set(settings)


def test_certificate_in_use_by_a_running_member_is_not_revoked(place):
    """Members that do not answer get a warning."""
    for name in ("server", "peer"):
        for ending in ("", "-key"):
            file = place.store.path / f"members/a/{name}{ending}.pem"
            (place.folder / f"old-{name}{ending}.pem").write_bytes(file.read_bytes())
    renew(place.loaded, place.options(NOW), Renewal(members=("a",), new_keys=True))
    request = RevocationRequest(members=("a",))
    before = place.pki
    for name, port in (("server", 2379), ("peer", 2380)):
        with (
            serving(place.folder / f"old-{name}", "127.99.9.1", port),
            pytest.raises(ImagegenError, match=f":{port}") as caught,
        ):
            revoke(place.loaded, place.options(NOW), request)
        problem = next(p for p in caught.value.problems if p.severity is Severity.ERROR)
        assert problem.where == "a"
        assert "certs renew" in problem.hint
    assert place.pki == before
    with serving(place.store.path / "members/a/server", "127.99.9.1", 2379):
        done = revoke(place.loaded, place.options(NOW), request)
    assert {"a", "b"} <= {problem.where for problem in done.warnings}


def test_removed_member_loses_all_certificates(tmp_path):
    """Member d of the 0.1.0 fixture was removed, but its certificate is still valid."""
    older = put_in_place("0.1.0", "separate", tmp_path)
    now = ("--now", "2026-12-01T12:00:00Z")
    build = ("build", "cluster.yaml", "--force", *now)
    assert "--member d" in Run(*build, cwd=tmp_path).err
    run = Run("certs", "revoke", "cluster.yaml", "--member", "d", *now, cwd=tmp_path)
    assert run.status == 0, run.err
    assert run.out.count("revoke member d: serial") == 2
    assert "--member d" not in Run(*build, cwd=tmp_path).err
    assert (older.store / "peer-crl.pem").is_file()


def test_imported_keys_must_be_replaced_first(tmp_path):
    """The hint must not suggest `--new-keys`, which does not work for imported keys."""
    put_in_place("0.1.0", "shared", tmp_path)
    now = ("--now", NOW.isoformat())
    for request in (("--member", "a"), ("--certificate", "certificates/kubernetes.pem")):
        run = Run("certs", "revoke", "cluster.yaml", *request, *now, cwd=tmp_path)
        assert run.status == 1
        assert "pki.imports" in run.err
        assert "--new-keys" not in run.err


# --- imagegen's own certificate -------------------------------------------------------


def get_client_certificate(pki: Pki) -> str:
    assert pki.client
    return pki.client.certificate_pem


def test_imagegen_replaces_its_own_revoked_certificate(place):
    old = get_client_certificate(place.pki)
    request = RevocationRequest(clients=("client",))
    assert plan_revocation(place.loaded, place.options(NOW), request).own
    assert get_client_certificate(place.pki) == old
    run = Run("certs", "revoke", place.spec, "--client", "client", cwd=place.folder)
    assert run.status == 0, run.err
    new = get_client_certificate(place.pki)
    assert serial(old) in lists(place)[0]
    assert serial(new) not in lists(place)[0]
    parse_certificates(new)[0].verify_directly_issued_by(
        parse_certificates(place.pki.ca.certificate_pem)[0]
    )
    assert place.pki.client.key_pem not in {item.key_pem for item in place.pki.clients.values()}
    revoke(place.loaded, place.options(NOW), RevocationRequest(serials=(serial(new),)))
    assert get_client_certificate(place.pki) != new


def test_imported_client_certificate_must_be_replaced_first(tmp_path):
    """Without it, imagegen could not connect to the cluster."""
    place = BuiltStore(tmp_path, TWO)
    (tmp_path / "mine").mkdir()
    for name in ("client", "client-key"):
        text = (place.store.path / f"clients/{name}.pem").read_text()
        (tmp_path / f"mine/{name}.pem").write_text(text)
    imports = "pki: {imports: {client: {certificate: mine/client.pem, key: mine/client-key.pem}}}\n"
    place.spec.write_text(TWO + imports)
    with pytest.raises(ImagegenError, match=r"pki\.imports") as caught:
        revoke(place.loaded, place.options(NOW), RevocationRequest(clients=("client",)))
    assert "--certificate FILE" in caught.value.problems[0].hint


# --- the command ----------------------------------------------------------------------


@pytest.mark.sampled(1)
@pytest.mark.parametrize("text", ["0bad", "0x0BAD", "serial=0BAD", "0b:ad", "0B:AD"])
def test_formats_of_a_serial_number(place, text):
    """Accept the formats of `certs list`, openssl and browsers."""
    run = Run("certs", "revoke", place.spec, "--serial", text, cwd=place.folder)
    assert run.status == 0, run.err
    assert run.out.count("serial ") == 1
    assert 0xBAD in lists(place)[0]


@pytest.mark.parametrize("options", [(), ("--serial", "12 apples"), ("--serial", "")])
def test_wrong_usage(place, options):
    run = Run("certs", "revoke", place.spec, *options, cwd=place.folder)
    assert run.status == 2
    assert "--serial" in run.err


def test_a_damaged_certificate_does_not_prevent_a_revocation(place: BuiltStore) -> None:
    (place.store.path / "members/a/server.pem").write_text("damaged")
    request = RevocationRequest(clients=("backup",))
    assert [e.of for e in plan_revocation(place.loaded, place.options(NOW), request).added] == [
        "client backup"
    ]
