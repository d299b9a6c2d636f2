"""A command does what the operator expects, or warns of what it leaves."""

import re

import pytest

from imagegen.documents import guest
from imagegen.store.store import Store
from tests.documents.rendered import built
from tests.helpers.command import edit
from tests.helpers.kinds import list_kinds
from tests.helpers.own_certificates import CA, OwnCertificates, name_files
from tests.real_etcd.brought import CLIENT

from .company import Company
from .operator import APPLY, RENEW, Operator, make_spec
from .rows import pin

PUBLISH = "certs renew --publish www"


def read_keys(operator: Operator) -> list[str]:
    pki = Store(operator.cluster.pki, "made").load_existing().pki
    credentials = (*(item.peer for item in pki.members.values()), *pki.clients.values())
    return [credential.key_pem for credential in credentials]


@pytest.mark.slow
def test_timers_run_on_plain_members_and_those_that_cannot_are_found(tmp_path):
    operator = Operator(tmp_path, make_spec(first_boot="plain"))
    (tmp_path / "password").write_text("a password")
    backup = {"repository": "rest:https://192.0.2.1/a", "password_file": "password"}
    operator.spec |= {"first_boot": "guarded", "backup": backup, "renewal": {}}
    operator.run(APPLY)
    assert {item["subject"] for item in operator.list_differences()} == {guest.PROGRAM}

    server = operator.cluster["b"].server
    for path in guest.TIMER_SERVICES:  # as released versions have installed them
        edit(server.locate(path), "Exists=/etc/etcd/peer-key.pem", f"Exists={guest.GATE}")
    timers = [item["subject"] for item in operator.list_differences("service")]
    assert timers == ["imagegen-backup.timer", "imagegen-renewal.timer"]
    operator.run(APPLY)
    assert not operator.list_differences("service")
    assert operator.count_starts() == [0, 0, 0]


@pytest.mark.slow
def test_publishing_keeps_the_keys_and_warns_until_they_are_replaced(tmp_path):
    operator = Operator(tmp_path, make_spec(clients=[{"name": "app"}]))
    keys = read_keys(operator)
    assert "kept-keys" not in list_kinds(operator.run(PUBLISH))
    operator.spec["pki"] = {"algorithm": "ecdsa-p384"}
    for options in ("", "--before 2000", ""):
        assert "kept-keys" in list_kinds(operator.run(f"{PUBLISH} {options}"))
    assert read_keys(operator) == keys

    operator.run("build --refresh --reissue")  # only the store has the new keys
    assert "kept-keys" in list_kinds(operator.run(PUBLISH))
    operator.run(RENEW)
    operator.run(PUBLISH)
    assert operator.run(PUBLISH) == ""


def test_imported_keys_are_named_unless_they_are_new(tmp_path):
    own = OwnCertificates(tmp_path, make_spec())
    own.issue_each("peers")
    operator = Operator(tmp_path, own.spec)
    output = operator.run("certs renew --new-keys")
    assert "kept-keys" in list_kinds(output, about="a, b, c")
    assert "apply.sh and private keys" not in output
    own.issue_each("peers")
    assert "kept-keys" not in list_kinds(operator.run(f"{RENEW} --new-keys"))


@pytest.mark.parametrize("command", ["build --refresh", "diff --ssh", "apply --dry-run"])
def test_a_ca_that_leaves_the_spec_is_named_before_the_next_renewal(tmp_path, command):
    own = OwnCertificates(tmp_path, make_spec())
    own.let_imagegen_sign()
    operator = Operator(tmp_path, own.spec)
    assert "missing-ca-key" not in list_kinds(operator.run(command))
    del operator.spec["pki"]["imports"]
    assert "missing-ca-key" in list_kinds(operator.run(command))


def test_the_list_advises_a_renewal_only_for_what_imagegen_signs(tmp_path):
    own = OwnCertificates(tmp_path, make_spec(clients=[{"name": "app"}]))
    own.issue_each("peers")
    own.ca.issue("admin", usages=[CLIENT])
    own.spec["pki"]["imports"]["client"] = name_files("admin")
    output = Operator(tmp_path, own.spec).run("certs list cluster.yaml --within 9000", status=1)
    # Errors in a row share their hint.
    hints = dict(re.findall(r"made: (\w+): expires(?=(?:.*\n)+?hint: (.*))", output))
    assert {name for name, hint in hints.items() if "issuer" in hint} == {"ca", *"abc", "client"}
    assert {name for name, hint in hints.items() if "same key" in hint} == {"ca"}
    assert "certs renew" in hints["app"]


def test_a_new_algorithm_names_the_cas_that_stay(tmp_path):
    operator = Operator(tmp_path, make_spec(pki={"algorithm": "ed25519"}))
    operator.spec["pki"] = {}
    output = operator.run(RENEW)
    assert list_kinds(output, about="-ca: ") == ["kept-keys"] * 2
    assert "rotate-ca" in output


@pytest.mark.parametrize("command", ["certs renew --dry-run", "build --refresh --reissue"])
def test_names_that_leave_the_certificates_are_named(tmp_path, command):
    operator = Operator(tmp_path, make_spec(domain="old.example.org", client_endpoints=["names"]))
    operator.spec["domain"] = "new.example.org"
    for member in operator.spec["members"][1:]:
        member["dns_names"] = [f"{member['name']}.old.example.org"]
    [line] = (line for line in operator.run(command).splitlines() if "[lost-names]" in line)
    assert "a.old.example.org" in line
    assert "b.old.example.org" not in line


@pytest.mark.parametrize("is_prepared", [False, True])
def test_another_own_client_needs_the_role_root_first(tmp_path, is_prepared):
    install = {"mode": "release", "release": pin("3.6.18")}
    own = OwnCertificates(tmp_path, make_spec(install=install, authentication=True))
    own.let_imagegen_sign()
    operator = Operator(tmp_path, own.spec)
    if is_prepared:
        operator.spec["clients"] = [{"name": "next", "common_name": "admin", "access": "root"}]
        operator.run("build --refresh")
    operator.run("auth apply --yes")
    own.ca.issue("admin", usages=[CLIENT])
    operator.spec["pki"]["imports"]["client"] = name_files("admin")
    output = operator.run(RENEW if is_prepared else "build --refresh")
    assert ("other-user" in list_kinds(output)) != is_prepared
    if is_prepared:
        operator.run("certs revoke --client next --ssh --yes")
        del operator.spec["clients"]
    else:
        del operator.spec["pki"]["imports"]["client"]
        operator.run("certs renew")
    operator.run("auth plan --exit-code")


@pytest.mark.slow
def test_a_crl_is_accepted_from_the_second_ca_of_one_name(tmp_path):
    spec = make_spec(pki={"layout": "lab", "imports": {"ca": CA}})
    company, operator = Company(tmp_path, spec), Operator(tmp_path, spec)
    steps = company.replace_cas()
    next(steps)
    operator.run("build --refresh")
    operator.run(APPLY)
    next(steps)
    operator.run("build --refresh --reissue")
    operator.run("certs revoke --serial 7 --ssh --yes")


@pytest.mark.slow
@pytest.mark.parametrize("first_boot", ["guarded", "plain"])
def test_the_steps_of_a_new_member_are_the_same_the_second_time(tmp_path, first_boot):
    operator = Operator(tmp_path, make_spec(first_boot=first_boot))
    operator.spec["members"].append({"name": "d", "address": "192.0.2.14", "interface": "e0"})
    for _ in range(2):
        steps = operator.run("member add cluster.yaml d").partition("Next:")[2]
        assert "old machine" not in steps
        assert ("--wait" in steps) == (first_boot == "plain")


@pytest.mark.slow
def test_apply_leaves_only_the_certificates_of_the_backup_servers_ca(tmp_path):
    certificate = built("smallest")[1].ca.certificate_pem
    (tmp_path / "ca.pem").write_text(f"# Our CA\n{certificate}")
    (tmp_path / "password").touch(0o600)
    (tmp_path / "password").write_text("correct horse")
    backup = {"repository": "rest:https://b.example.org/", "password_file": "password"}
    operator = Operator(tmp_path, make_spec(backup=backup | {"ca_file": "ca.pem"}))
    installed = operator.cluster["a"].server.locate("/etc/imagegen/backup-ca")
    installed.write_text(f"# Our CA\n{certificate}")
    operator.run("apply --ssh --yes")
    assert installed.read_text() == certificate
