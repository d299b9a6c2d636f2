"""Renew, revoke and rotate certificates in a store; tests/real_etcd does it with real etcd."""

import base64
import gzip
import json
import os
import re
import shutil
import signal
import stat
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
from cryptography import x509

from imagegen.base.problems import ImagegenError, Problem, Severity
from imagegen.builder.prepare import prepare
from imagegen.client.client import Caller
from imagegen.client.errors import UnreachableError
from imagegen.documents import guest
from imagegen.documents.program import join_program
from imagegen.health.revocation_check import accepts_certificate
from imagegen.operations.certs import renew as renewal
from imagegen.operations.certs import revoke as revocation
from imagegen.operations.certs import rotate_ca as rotation
from imagegen.operations.certs.certificates import list_certificates
from imagegen.operations.certs.renew import RenewalRequest, plan_renewal, renew
from imagegen.operations.certs.revoke import plan_revocation, revoke
from imagegen.operations.certs.rotate_ca import plan_rotation, rotate_ca
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import (
    convert_crl_to_der,
    get_common_name,
    parse_certificates,
    parse_private_key,
    parse_revoked_serials,
)
from imagegen.rollout import scripts
from imagegen.session import artifacts
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.store import store as store_module
from imagegen.store.store import Store
from tests.conftest import EXAMPLES, NOW, require_program
from tests.harness.loopback.members import Loopback
from tests.helpers.command import Run, tree
from tests.helpers.releases import install_section
from tests.operations.certificate_store import LAB, LATER, BuiltStore
from tests.pki.authority import Authority

CLIENTS = "\nclients: [{name: backup}, {name: reader, days: 30}]\n"
# No server listens at these addresses, so connections are refused immediately.
ONE = (
    "cluster: small\nmembers: [{name: small-1, address: 127.99.0.11}]\nclients: [{name: backup}]\n"
)


@pytest.fixture
def place(tmp_path: Path) -> BuiltStore:
    text = (EXAMPLES / "smallest.yaml").read_text().replace("192.0.2.", "127.99.0.")
    return BuiltStore(tmp_path, text + CLIENTS)


def leaves(pki: Pki) -> dict[str, Any]:
    """Return the credentials of every member and client by name."""
    credentials: dict[str, Any] = {
        f"client {name}": item for name, item in pki.client_credentials.items()
    }
    for name, member in pki.members.items():
        credentials |= {f"{name} server": member.server, f"{name} peer": member.peer}
    return credentials


def changed(before: Pki, after: Pki) -> set[str]:
    old, new = leaves(before), leaves(after)
    return {name for name in new if new[name].certificate_pem != old[name].certificate_pem}


# --- renew ----------------------------------------------------------------------------


def test_renewal_keeps_all_keys(place):
    """Names, issuer and key stay the same; only the dates change. It takes one generation."""
    before = place.pki
    done = renew(place.loaded, place.options(), RenewalRequest())
    after = place.pki
    assert changed(before, after) == set(leaves(after))
    for name, credential in leaves(after).items():
        old = leaves(before)[name]
        assert credential.key_pem == old.key_pem
        [was], [now] = (
            parse_certificates(old.certificate_pem),
            parse_certificates(credential.certificate_pem),
        )
        assert (now.subject, now.issuer) == (was.subject, was.issuer)
        assert now.public_key() == was.public_key()
        assert now.not_valid_after_utc > was.not_valid_after_utc
        if "client" not in name:
            kind = x509.SubjectAlternativeName
            assert now.extensions.get_extension_for_class(kind) == (
                was.extensions.get_extension_for_class(kind)
            )
    assert (before.ca, before.peer_ca) == (after.ca, after.peer_ca)
    assert {p.name for p in (place.store.path / "generations").iterdir()} == {"1", "2"}
    assert set(done.clients) == {"client", "backup", "reader"}
    assert done.new_keys == ()


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("request_", "names"),
    [
        (RenewalRequest(members=("small-2",)), {"small-2 server", "small-2 peer"}),
        (RenewalRequest(clients=("backup",)), {"client backup"}),
        (
            RenewalRequest(members=("small-3",), clients=("client",)),
            {"small-3 server", "small-3 peer", "client client"},
        ),
        (RenewalRequest(before=0), {"client reader"}),  # it has expired
        (RenewalRequest(before=0, members=("small-1",)), set()),
        (RenewalRequest(before=96, members=("small-1",)), {"small-1 server", "small-1 peer"}),
        (RenewalRequest(before=94, members=("small-1",)), set()),
    ],
)
def test_only_requested_certificates_are_renewed(place, request_, names):
    """Select them by name or expiry date: 1000 of their 1095 days have passed."""
    before = place.pki
    renew(place.loaded, place.options(), request_)
    assert changed(before, place.pki) == names


def test_new_keys_are_private_files_beside_the_script(place):
    before = place.pki
    renew(place.loaded, place.options(), RenewalRequest(members=("small-1",), new_keys=True))
    after = place.pki
    folder = place.folder / "out/small/renew/small-1"
    files = {path.name: path for path in folder.iterdir()}
    assert set(files) == {"apply.sh", "server-key.pem", "peer-key.pem"}
    assert files["server-key.pem"].read_text() == after.members["small-1"].server.key_pem
    assert after.members["small-1"].server.key_pem != before.members["small-1"].server.key_pem
    modes = {name: stat.S_IMODE(path.stat().st_mode) for name, path in files.items()}
    assert modes == {"apply.sh": 0o700, "server-key.pem": 0o600, "peer-key.pem": 0o600}
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    assert "PRIVATE KEY" not in files["apply.sh"].read_text()


def test_new_keys_are_delivered_until_the_member_has_them(place, monkeypatch):
    """A later script needs the key too, because the first one may never have run."""
    renew(place.loaded, place.options(), RenewalRequest(members=("small-1",), new_keys=True))
    folder = place.folder / "out/small/renew/small-1"
    renewed = renew(place.loaded, place.options(), RenewalRequest())
    assert renewed.with_keys == ("small-1",)
    assert (folder / "peer-key.pem").read_text() == place.pki.members["small-1"].peer.key_pem
    assert not (folder.parent / "small-2/peer-key.pem").exists()
    begun = rotate_ca(place.loaded, place.options(), "peer-ca")
    assert begun.with_keys == ("small-1",)
    assert (place.folder / "out/small/rotate-ca/small-1/peer-key.pem").exists()
    # This also holds once the store has deleted the previous key.
    monkeypatch.setattr(store_module, "KEEPS_KEYS", 1)
    renew(place.loaded, place.options(), RenewalRequest(clients=("backup",)))
    after = place.pki
    assert (
        renew(place.loaded, place.options(), RenewalRequest(before=0, members=("small-1",))).signed
        == ()
    )
    assert (folder / "peer-key.pem").exists()
    assert place.pki.members == after.members


def test_script_contains_the_whole_first_boot_program(place):
    """It needs every part, because it is unknown how the member was set up."""
    renew(place.loaded, place.options(), RenewalRequest())
    [entry] = [file for file in place.list_files("renew") if file["path"] == guest.PROGRAM]
    program = gzip.decompress(base64.b64decode(entry["content"])).decode()
    assert program == join_program("firstboot")
    assert "def take_keys(" in program


def test_plans_change_no_files(place):
    before = tree(place.folder)
    request = RenewalRequest(clients=("backup",), new_keys=True)
    signed = plan_renewal(place.loaded, place.options(), request)
    listed = plan_revocation(place.loaded, place.options(), clients("backup"))
    begun = plan_rotation(place.loaded, place.options(), "peer-ca")
    assert tree(place.folder) == before
    assert signed.signed == ("client certificate backup: new key and certificate: renewed",)
    assert listed.added
    assert (begun.name, begun.step) == ("peer-ca", 1)


@pytest.mark.parametrize(
    ("request_", "what"),
    [
        (
            RenewalRequest(members=("x",), clients=("y",)),
            ["x is not in the spec", "y is not in the spec"],
        ),
    ],
)
def test_all_unknown_names_are_reported_at_once(place, request_, what):
    before = tree(place.folder)
    with pytest.raises(ImagegenError) as caught:
        renew(place.loaded, place.options(), request_)
    assert [problem.what for problem in caught.value.problems] == what
    assert tree(place.folder) == before


def test_renewal_does_not_create_a_store(tmp_path):
    spec = tmp_path / "c.yaml"
    spec.write_text(ONE)
    options = Options(now=NOW, pki=tmp_path / "pki", output=tmp_path / "out")
    with pytest.raises(ImagegenError, match=str(tmp_path / "pki")):
        renew(load_spec(spec, now=NOW), options, RenewalRequest())
    assert [path.name for path in tmp_path.iterdir()] == ["c.yaml"]


@pytest.mark.programs
def test_a_script_passes_shellcheck(place):
    """All scripts have the same shell command."""
    renew(place.loaded, place.options(), RenewalRequest(new_keys=True))
    script = place.folder / "out/small/renew/small-1/apply.sh"
    result = subprocess.run(
        [require_program("shellcheck"), str(script)],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert result.stdout == ""


# --- list -----------------------------------------------------------------------------


def test_list_has_every_certificate(place):
    """It counts the days left, and warns if there are fewer than 30."""
    listed = list_certificates(place.pki, now=NOW + timedelta(days=5))
    assert [item.name for item in listed] == [
        *("client-ca", "peer-ca"),
        *(f"small-{n} {role}" for n in (1, 2, 3) for role in ("server", "peer")),
        *("client", "backup", "reader"),
    ]
    days = {item.owner: item.days_left for item in listed}
    assert (days["client-ca"], days["small-1"], days["reader"]) == (3645, 1090, 25)
    [problem] = [problem for item in listed for problem in item.find_problems()]
    assert (problem.where, problem.severity) == ("reader", Severity.WARNING)
    assert "25 days" in problem.what
    issuers = {item.name: item.issuer for item in listed}
    assert "peer CA" in issuers["small-1 peer"]
    assert "client CA" in issuers["small-1 server"]


@pytest.mark.slow
def test_list_compares_with_the_output_of_the_last_build(tmp_path):
    """After a renewal, the output is out of date until the next build."""
    spec = tmp_path / "c.yaml"
    spec.write_text(ONE)

    def listed() -> dict[str, Any]:
        run = Run("certs", "list", spec, "-o", "out", "--json", cwd=tmp_path)
        assert run.status == 0, run.err
        return {f"{item['owner']} {item['role']}": item for item in json.loads(run.out)}

    assert Run("build", spec, cwd=tmp_path).status == 0
    before = listed()
    assert {name for name, item in before.items() if item["in_output"]} == {
        *("client-ca ca", "small-1 server", "small-1 peer", "client client", "backup client"),
    }
    assert before["peer-ca ca"]["in_output"] is None  # no file there to compare with
    renewed = Run("certs", "renew", spec, "--client", "backup", cwd=tmp_path)
    assert "sign client certificate backup" in renewed.out
    after = listed()
    changed = [name for name in after if after[name]["serial"] != before[name]["serial"]]
    assert changed == ["backup client"]
    assert after["backup client"]["in_output"] is False
    assert "not in the output" in Run("certs", "list", spec, "-o", "out", cwd=tmp_path).out
    revoked = Run("certs", "revoke", spec, "--client", "backup", cwd=tmp_path)
    assert revoked.status == 0, revoked.err
    assert listed()["backup client"]["revoked"]
    built = Run("build", spec, "--force", cwd=tmp_path)
    assert built.status == 0, built.err
    assert listed()["backup client"]["in_output"] is True
    assert Run("check", "out", cwd=tmp_path).status == 0


# --- revoke ---------------------------------------------------------------------------


def clients(*names: str) -> revocation.Request:
    return revocation.RevocationRequest(clients=names)


def revoked(place: BuiltStore) -> dict[int, datetime]:
    """Return the revocation dates in the client CRL by serial, without its test certificates."""
    ever = {item.serial_number for *_, item in place.store.list_issued_certificates()}
    listed = parse_revoked_serials(place.pki.crl_pem)
    return {serial: since for serial, since in listed.items() if serial in ever}


def serials_of(pki: Pki, name: str) -> set[int]:
    return {parse_certificates(pki.client_credentials[name].certificate_pem)[0].serial_number}


def test_revoking_a_client_revokes_all_its_certificates(place):
    """This includes those from before a renewal. The CRL is signed by the CA."""
    first = serials_of(place.pki, "backup")
    renew(place.loaded, place.options(), RenewalRequest(clients=("backup",)))
    both = first | serials_of(place.pki, "backup")
    assert len(both) == 2
    revoke(place.loaded, place.options(), clients("backup"))
    crl_pem = place.pki.crl_pem
    assert crl_pem
    assert set(revoked(place)) == both
    crl = x509.load_der_x509_crl(convert_crl_to_der(crl_pem))
    [authority] = parse_certificates(place.pki.ca.certificate_pem)
    assert crl.is_signature_valid(authority.public_key())  # type: ignore[arg-type]
    assert crl.next_update_utc == authority.not_valid_after_utc


def test_crl_only_grows(place):
    """Renewals keep all entries, and a repeated revocation changes nothing."""
    revoke(place.loaded, place.options(), clients("backup"))
    dates = revoked(place)
    before = place.pki
    again = revoke(place.loaded, place.options(LATER + timedelta(days=1)), clients("backup"))
    assert again.added == ()
    assert place.pki == before
    revoke(place.loaded, place.options(LATER + timedelta(days=2)), clients("reader"))
    two = revoked(place)
    assert two.keys() == dates.keys() | serials_of(place.pki, "reader")
    assert dates.items() <= two.items()
    renew(place.loaded, place.options(), RenewalRequest())
    assert revoked(place) == two


def test_next_build_gives_a_revoked_client_a_new_key(place):
    """It does this once, and for no other client."""
    revoke(place.loaded, place.options(), clients("backup"))
    before = place.pki
    prepared = prepare(place.loaded, place.options(NOW))
    after = place.pki
    assert changed(before, after) == {"client backup"}
    assert after.clients["backup"].key_pem != before.clients["backup"].key_pem
    assert "revoked" in prepared.notes[0]
    assert prepare(place.loaded, place.options(NOW)).notes == ()
    assert after.crl_pem == before.crl_pem


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("etcd", "words"),
    [
        ("etcd: {version: 3.5.16, ", "etcd 3.5.16"),
        ("etcd: {version: '3.6', ", "etcd 3.6 before 3.6.13"),
        (f"{install_section('3.4.45')}etcd: {{", "etcd 3.4.45"),
        (f"{install_section('3.5.31')}etcd: {{", "etcd 3.5.31"),
        (f"{install_section('3.5.32')}etcd: {{", None),
        (f"{install_section('3.7.0')}etcd: {{", None),
    ],
)
def test_warning_if_etcd_ignores_the_crl(place, etcd, words):
    """If gRPC has its own port, older etcd releases do not check the CRL there."""
    text = place.spec.read_text()
    setting = "ETCD_LISTEN_CLIENT_HTTP_URLS"

    def warnings(settings: str) -> list[Problem]:
        place.spec.write_text(f"{text}{etcd}settings: {{{settings}}}}}\n")
        plan = revoke(place.loaded, place.options(NOW), clients("backup"))
        return [problem for problem in plan.warnings if "address" not in problem.what]

    assert warnings("ETCD_LOG_LEVEL: warn") == []
    found = warnings(f'{setting}: "https://0.0.0.0:2378"')
    assert len(found) == bool(words)
    for problem in found:
        assert (problem.where, problem.severity) == (setting, Severity.WARNING)
        assert words in problem.what
        assert "GHSA-3wh4-j44w-pg92" in problem.what
        package = "unless the distribution has backported the fix" in problem.what
        assert package == ("release" not in etcd)
        assert "etcd 3." in problem.hint


def test_client_that_left_the_spec_can_be_revoked(place):
    """Its certificate may still be in use. The next build does not sign a new one."""
    place.spec.write_text(place.spec.read_text().replace("{name: backup}, ", ""))
    before = serials_of(place.pki, "backup")
    revoke(place.loaded, place.options(), clients("backup"))
    assert set(revoked(place)) == before
    prepare(place.loaded, place.options(NOW))
    assert serials_of(place.pki, "backup") == before


def test_revocations_that_are_refused(place):
    """The client is unknown, or the operator maintains the CRL."""
    with pytest.raises(ImagegenError, match="nobody does not have a certificate"):
        revoke(place.loaded, place.options(), clients("nobody"))
    text = "\netcd: {settings: {ETCD_CLIENT_CRL_FILE: /etc/my.der}}\n"
    text += "extra_user_data: {write_files: [{path: /etc/my.der}]}\n"
    place.spec.write_text(place.spec.read_text() + text)
    with pytest.raises(ImagegenError, match="ETCD_CLIENT_CRL_FILE"):
        revoke(place.loaded, place.options(), clients("backup"))
    assert place.pki.crl_pem is None


def test_damaged_crl_is_an_error(place):
    revoke(place.loaded, place.options(), clients("backup"))
    (place.store.path / "client-crl.pem").write_text("-----BEGIN X509 CRL-----\n")
    with pytest.raises(ImagegenError, match=r"client-crl\.pem"):
        place.store.load()


# --- rotate-ca ------------------------------------------------------------------------


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("layout", "name"), [("", "client-ca"), ("", "peer-ca"), (LAB, "ca")])
def test_rotation_step_by_step(tmp_path, layout, name):
    """The CA that signs is first in its file. A build between two steps changes nothing."""
    place = BuiltStore(tmp_path, ONE + layout)

    def step(**options: Any) -> tuple[int | None, list[int], bool]:
        done = rotate_ca(place.loaded, place.options(NOW), name, offline=True, **options)
        pki = place.pki
        ca = pki.peer_ca if name == "peer-ca" else pki.ca
        [leaf, *_] = parse_certificates(
            (
                pki.members["small-1"].peer if name == "peer-ca" else pki.members["small-1"].server
            ).certificate_pem
        )
        trusted = parse_certificates(ca.certificate_pem)
        leaf.verify_directly_issued_by(trusted[0])
        assert ca.key_pem
        assert parse_private_key(ca.key_pem).public_key() == trusted[0].public_key()
        assert prepare(place.loaded, place.options(NOW)).notes == ()
        assert place.pki == pki
        return done.step, [item.serial_number for item in trusted], done.moved

    old = parse_certificates(
        (place.pki.peer_ca if name == "peer-ca" else place.pki.ca).certificate_pem
    )[0]
    first, (signer, new), moved = step()
    assert (first, signer, moved) == (1, old.serial_number, True)
    assert step() == (1, [signer, new], False)
    assert step(go_on=True) == (2, [new, old.serial_number], True)
    assert step() == (2, [new, old.serial_number], False)
    assert "ca" not in [file["kind"] for file in place.list_files("rotate-ca")]
    assert step(go_on=True) == (3, [new], True)
    assert step(go_on=True) == (None, [new], True)
    assert place.pki.rotation is None


def test_the_second_ca_has_its_number_in_its_name(place):
    rotate_ca(place.loaded, place.options(NOW), "client-ca", offline=True)
    old, new = map(get_common_name, parse_certificates(place.pki.ca.certificate_pem))
    assert new == f"{old} 2"


def test_rotation_keeps_revocations(place):
    """The new CA signs a CRL with the entries of the old one."""
    revoke(place.loaded, place.options(NOW), clients("backup"))
    before = parse_revoked_serials(place.pki.crl_pem)
    for go_on in (False, True):
        rotate_ca(place.loaded, place.options(NOW), "client-ca", go_on=go_on, offline=True)
    assert before.items() <= parse_revoked_serials(place.pki.crl_pem).items()
    crl = x509.load_der_x509_crl(convert_crl_to_der(place.pki.crl_pem))
    new = parse_certificates(place.pki.ca.certificate_pem)[0]
    assert crl.is_signature_valid(new.public_key())


def test_rotation_waits_for_members_that_do_not_answer(tmp_path):
    """Nothing changes, and the hint suggests --offline."""
    place = BuiltStore(tmp_path, ONE)
    rotate_ca(place.loaded, place.options(NOW), "client-ca")
    before = tree(tmp_path)
    with pytest.raises(ImagegenError, match="--offline") as caught:
        rotate_ca(place.loaded, place.options(NOW), None, go_on=True)
    assert "Connection refused" in str(caught.value)
    assert tree(tmp_path) == before


@pytest.mark.programs
def test_silent_member_has_not_rejected_a_certificate(tmp_path):
    """A busy member must not be mistaken for one that no longer trusts the old CA."""
    loopback = Loopback(tmp_path, size=1)
    [member] = loopback.members
    try:
        [running] = loopback.form(member).values()
        pki, stranger = member.folder / "pki", Authority(tmp_path / "stranger", "stranger")
        own = Caller(loopback.client_ca.path, pki / "server.pem", pki / "server-key.pem", timeout=5)
        foreign = Caller(loopback.client_ca.path, *stranger.issue(tmp_path / "stranger/client"))
        assert accepts_certificate(own, member.client_url, Role.SERVER)
        assert not accepts_certificate(foreign, member.client_url, Role.SERVER)
        running.send_signal(signal.SIGSTOP)
        for caller in (own, foreign):
            with pytest.raises(UnreachableError, match="no answer"):
                accepts_certificate(replace(caller, timeout=0.3), member.client_url, Role.SERVER)
        # A second attempt gets an answer.
        timer = threading.Timer(0.5, running.send_signal, [signal.SIGCONT])
        timer.start()
        assert not accepts_certificate(
            replace(foreign, timeout=0.4), member.client_url, Role.SERVER
        )
        timer.join()
    finally:
        loopback.close()


def test_rotations_that_are_refused(place):
    """No rotation to continue, no CA chosen, or another rotation in progress."""
    for name, go_on, what in ((None, True, "no rotation"), (None, False, "two CAs")):
        with pytest.raises(ImagegenError, match=what):
            rotate_ca(place.loaded, place.options(), name, go_on=go_on)
    rotate_ca(place.loaded, place.options(), "peer-ca")
    with pytest.raises(ImagegenError, match="peer-ca"):
        rotate_ca(place.loaded, place.options(), "client-ca")


# --- killed runs --------------------------------------------------------------------------

TRACED = {
    module.__file__ for module in (renewal, revocation, rotation, scripts, artifacts, store_module)
}


def count_lines(action: Callable[[], object], stop: int = 0) -> int:
    """Run in a child process and return its number of lines; kill it before line ``stop``."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        count = 0

        def trace(frame: FrameType, event: str, arg: Any) -> Any:
            nonlocal count
            if frame.f_code.co_filename not in TRACED:
                return None
            if event == "line":
                count += 1
                if count == stop:
                    os.kill(os.getpid(), signal.SIGKILL)
            return trace

        try:
            sys.settrace(trace)
            action()
            sys.settrace(None)
            os.write(writer, str(count).encode())
            os._exit(0)
        finally:
            os._exit(1)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        count_text = pipe.read()
    _, status = os.waitpid(child, 0)
    assert os.WIFSIGNALED(status) if stop else os.WEXITSTATUS(status) == 0
    return int(count_text or 0)


ACTIONS: dict[str, Callable[[BuiltStore], object]] = {
    "renew": lambda place: renew(place.loaded, place.options(), RenewalRequest(new_keys=True)),
    "revoke": lambda place: revoke(place.loaded, place.options(), clients("backup")),
    "rotate-ca": lambda place: rotate_ca(place.loaded, place.options(), "peer-ca"),
    "rotate-ca --next": lambda place: rotate_ca(
        place.loaded, place.options(), "peer-ca", go_on=True, offline=True
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("command", ACTIONS)
def test_killed_run_is_complete_or_had_no_effect(tmp_path, command):
    """The store has all changes or none, scripts are complete, and another run finishes."""
    (tmp_path / "template").mkdir()
    template = BuiltStore(tmp_path / "template", ONE)
    if command.endswith("--next"):
        rotate_ca(template.loaded, template.options(NOW), "peer-ca")
    old = template.pki
    kind = command.split()[0]

    def copy_template(name: str) -> BuiltStore:
        place = BuiltStore.__new__(BuiltStore)
        place.folder = tmp_path / name
        shutil.copytree(template.folder, place.folder, symlinks=True)
        place.spec, place.store = place.folder / "c.yaml", Store(place.folder / "pki", "small")
        return place

    complete = copy_template("complete")
    lines = count_lines(lambda: ACTIONS[command](complete))
    assert complete.pki != old
    outcomes = set()
    for stop in range(3, lines, lines // 24):
        place = copy_template(str(stop))
        count_lines(lambda place=place: ACTIONS[command](place), stop)
        pki = place.pki
        is_old = pki == old
        outcomes.add(is_old)
        if not is_old:
            check_new_pki(command, old, pki)
        script = place.folder / "out/small" / kind / "small-1/apply.sh"
        assert not script.exists() or script.read_text().endswith(f"{join_program('apply')}END\n")
        if not is_old and kind == "rotate-ca":
            rotate_ca(place.loaded, place.options(), None)
            assert place.pki == pki
            assert f"step {pki.rotation.step}" in script.read_text()
        else:
            ACTIONS[command](place)
            assert script.exists()
    assert outcomes == {True, False}


def check_new_pki(command: str, old: Pki, new: Pki) -> None:
    if command == "renew":
        assert changed(old, new) == set(leaves(new))
    elif command == "revoke":
        assert set(parse_revoked_serials(new.crl_pem)) > serials_of(old, "backup")
        assert replace(new, crl_pem=None, probe=None) == old
    else:
        assert new.rotation
        assert new.rotation.step == (2 if "--next" in command else 1)


# --- expiry ---------------------------------------------------------------------------


@pytest.mark.parametrize("layout", ["", LAB])
def test_expiring_cas_are_renewed_with_the_same_keys(tmp_path, layout):
    """Old and new certificates stay valid under both. This also works after the CA has expired."""
    place = BuiltStore(tmp_path, ONE + layout)
    before = place.pki
    revoke(place.loaded, place.options(NOW), clients("backup"))
    for days in (3600, 7300):  # within 60 days of its expiry, and after it
        old = place.pki
        now = NOW + timedelta(days=days)
        plan = renew(place.loaded, place.options(now), RenewalRequest())
        assert (plan.with_cas, plan.ended) == (True, days == 7300)
        new = place.pki
        for one, other in zip(old.authorities, new.authorities, strict=True):
            [was], [now_is] = (parse_certificates(ca.certificate_pem) for ca in (one, other))
            assert (was.subject, was.public_key()) == (now_is.subject, now_is.public_key())
            assert now_is.not_valid_after_utc == now + timedelta(days=3650)
            assert one.key_pem == other.key_pem
        for leaf, authority in (
            (old.members["small-1"].server, new.ca),
            (new.members["small-1"].server, old.ca),
        ):
            parse_certificates(leaf.certificate_pem)[0].verify_directly_issued_by(
                parse_certificates(authority.certificate_pem)[0]
            )
        crl = x509.load_pem_x509_crl(new.crl_pem.encode())
        assert crl.next_update_utc == now + timedelta(days=3650)
        assert "ca" in [file["kind"] for file in place.list_files("renew")]
    assert serials_of(before, "backup") <= revoked(place).keys()
    # A second run signs nothing, but its scripts still contain the CAs.
    again = renew(place.loaded, place.options(now), RenewalRequest(before=0))
    assert (again.signed, again.with_cas) == ((), True)
    assert place.pki == new


def test_ca_is_not_renewed_for_a_single_client(place):
    """After the CA has expired, all certificates must be renewed together."""
    old = place.pki
    request = RenewalRequest(clients=("backup",))
    plan = renew(place.loaded, place.options(NOW + timedelta(days=3600)), request)
    assert not plan.with_cas
    assert place.pki.authorities == old.authorities
    before = tree(place.folder)
    with pytest.raises(ImagegenError, match="expired on") as caught:
        renew(place.loaded, place.options(NOW + timedelta(days=4000)), request)
    assert tree(place.folder) == before
    assert "imagegen certs renew SPEC" in caught.value.problems[0].hint


def test_hints_for_expired_certificates_are_complete_commands(place):
    """Every command that finds an expired certificate suggests how to renew it."""
    late = ("--now", "2030-01-01T00:00:00Z")
    renewed = Run("certs", "renew", place.spec, "--client", "client", *late, cwd=place.folder)
    assert renewed.status == 0, renewed.err
    applied = Run("apply", place.spec, *late, cwd=place.folder)
    built = Run("build", place.spec, "--force", *late, cwd=place.folder)
    for run in (renewed, applied, built):
        assert "small-1 peer certificate: expired on" in run.err
        assert re.search(r"imagegen certs renew \S+", run.err)
        assert re.search(r"imagegen build \S+ .*--reissue --force", run.err)
    for command in (("certs", "renew"), ("build", "--reissue", "--force")):
        fixed = Run(*command, place.spec, *late, cwd=place.folder)
        assert fixed.status == 0, fixed.err


def test_every_command_suggests_to_renew_an_expired_ca(place):
    later = NOW + timedelta(days=4000)
    for attempt in (
        lambda: prepare(place.loaded, place.options(later)),
        lambda: rotate_ca(place.loaded, place.options(later), "client-ca"),
        lambda: renew(place.loaded, place.options(later), RenewalRequest(members=("small-1",))),
    ):
        with pytest.raises(ImagegenError) as caught:
            attempt()
        assert all("imagegen certs renew" in problem.hint for problem in caught.value.problems)
    listed = list_certificates(place.pki, now=later)
    problems = [problem for item in listed for problem in item.find_problems()]
    assert all("imagegen certs renew SPEC" in problem.hint for problem in problems)


def test_exit_status_of_the_list(place):
    """It is 1 if a certificate in use has expired, or expires within the given days."""

    def status(now: str, *options: str) -> int:
        return Run("certs", "list", place.spec, "--now", now, *options, cwd=place.folder).status

    # The reader's certificate is valid for 30 days, the others for three years.
    assert status("2026-12-31T11:00:00Z") == 0
    assert status("2026-12-31T11:00:00Z", "--within", "1") == 1
    assert status("2026-12-20T11:00:00Z", "--within", "11", "--json") == 0
    assert status("2026-12-20T11:00:00Z", "--within", "12", "--json") == 1
    assert status("2027-01-02T12:00:00Z") == 1
    place.spec.write_text(place.spec.read_text().replace(", {name: reader, days: 30}", ""))
    assert status("2027-01-02T12:00:00Z") == 0
    assert "not in use" in Run("certs", "list", place.spec, cwd=place.folder).out
    assert status("2040-01-01T00:00:00Z") == 1
