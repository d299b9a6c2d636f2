"""Members accept each other before and after each step, and `diff --ssh` finds any that do not."""

import json
import re
import shutil

import pytest

from imagegen.on_member.scripts.acceptance import PeeringChange
from imagegen.on_member.scripts.peer_link import translate_suite
from tests.helpers.command import Run
from tests.helpers.kinds import list_kinds
from tests.helpers.own_certificates import OwnCertificates

from .operator import APPLY, RENEW, Operator, make_spec

REFUSAL = "members-would-reject"
ECDSA, RSA = (f"TLS_ECDHE_{kind}_WITH_AES_128_GCM_SHA256" for kind in ("ECDSA", "RSA"))
SOURCE = "192.0.2.212"


@pytest.fixture
def own(tmp_path) -> OwnCertificates:
    return OwnCertificates(tmp_path, make_spec(clients=[{"name": "app"}]))


@pytest.fixture
def shared(own, tmp_path) -> Operator:
    own.share("kubernetes")
    return Operator(tmp_path, own.spec)


@pytest.fixture
def routed(tmp_path) -> Operator:
    """Return a cluster in which b connects from an address in `extra_addresses`."""
    spec = make_spec()
    spec["members"][1]["extra_addresses"] = [SOURCE]
    operator = Operator(tmp_path, spec)
    operator.cluster["b"].server.source = SOURCE
    return operator


def refuse(operator: Operator, command: str) -> str:
    """Run a command that a script refuses without a restart. Return the hint."""
    starts, output = operator.count_starts(), operator.run(command, status=1)
    assert f"error[{REFUSAL}]" in output
    assert "IMAGEGEN_FORCE" not in output
    assert operator.count_starts() == starts
    return output.rpartition("hint: ")[2]


def follow(operator: Operator, hint: str) -> None:
    """Run a hint's commands, after which the members must be sound."""
    for command in re.findall(r"imagegen (certs renew|apply) ", hint):
        operator.run(f"{command} --ssh --yes")
    assert not operator.list_differences()
    operator.check_power_cut()


def renew_without_check(operator: Operator) -> None:
    """Do what releases without the check did."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PeeringChange, "check", lambda _: None)
        operator.run(RENEW)


def test_another_common_name_is_refused_while_the_peers_are_down(shared, own):
    own.share("etcd", keeps_key=True)
    for name in "bc":
        shared.cluster.stop(name)
    assert "'kubernetes'" in refuse(shared, RENEW)


@pytest.mark.parametrize("force", ["", "1"])
def test_another_common_name_is_refused_and_can_be_undone(shared, own, force, monkeypatch):
    monkeypatch.setenv("IMAGEGEN_FORCE", force)
    own.share("etcd", keeps_key=True)
    assert REFUSAL in list_kinds(shared.run("certs renew --dry-run"))
    hint = refuse(shared, RENEW)
    assert "'kubernetes'" in hint
    assert "'kubernetes'" in refuse(shared, APPLY)
    own.share("kubernetes", keeps_key=True)
    assert REFUSAL not in list_kinds(shared.run("certs renew --dry-run"))
    follow(shared, hint)


def test_no_member_is_removed_for_a_common_name_that_the_others_reject(shared, own):
    own.share("etcd", keeps_key=True)
    listed = shared.cluster.etcd.listed
    command = f"member replace cluster.yaml b --id {shared.cluster['b'].server.member_id:x}"
    assert "'kubernetes'" in shared.run(f"{command} --reissue", status=1)
    assert shared.cluster.etcd.listed == listed


def test_a_store_that_cannot_sign_its_client_names_the_import(own, tmp_path):
    own.share("kubernetes")
    del own.spec["clients"]
    imports = own.spec["pki"]["imports"]
    imports["ca_certificate"] = imports.pop("ca")["certificate"]
    (tmp_path / "cluster.yaml").write_text(json.dumps(own.spec))
    assert Run("build", "cluster.yaml", cwd=tmp_path).status == 0
    assert "`pki.imports.client`" in Run("status", "cluster.yaml", cwd=tmp_path).err


def test_layout_shared_is_left_with_its_common_name(shared, own):
    shared.run("check --strict")  # the spec accepts the risk
    own.let_imagegen_sign()
    hint = refuse(shared, RENEW)
    own.issue_each("kubernetes")
    follow(shared, hint)
    shared.run("certs revoke --certificate shared.pem --ssh --yes")
    shared.spec["pki"] = {}
    assert "leave-layout-shared" in shared.run(APPLY, status=1)


@pytest.mark.slow
@pytest.mark.parametrize(("old", "new", "first"), [("", "peers", APPLY), ("peers", "", RENEW)])
def test_the_hint_has_the_order_for_one_name_and_for_several(own, tmp_path, old, new, first):
    own.issue_each(old)
    operator = Operator(tmp_path, own.spec)
    own.issue_each(new, keeps_key=True)
    operator.run("build --refresh")
    follow(operator, refuse(operator, first))


def test_a_revocation_is_not_blocked(shared, own):
    own.share("etcd", keeps_key=True)
    refuse(shared, RENEW)
    shared.run("certs revoke --client app --ssh --yes")
    shared.check_power_cut()


def test_a_source_address_stays(routed):
    del routed.spec["members"][1]["extra_addresses"]
    hint = refuse(routed, RENEW)
    assert SOURCE in hint
    routed.spec["members"][1]["extra_addresses"] = [SOURCE]
    follow(routed, hint)


def test_a_source_address_also_stays_in_a_rotation(routed):
    del routed.spec["members"][1]["extra_addresses"]
    assert f"error[{REFUSAL}]" in routed.run("certs rotate-ca --peer --ssh --yes", status=1)


def test_an_unused_address_may_go(routed):
    routed.cluster["b"].server.source = ""
    del routed.spec["members"][1]["extra_addresses"]
    routed.run(RENEW)


def test_the_renewal_of_expired_certificates_is_not_blocked(routed, calendar):
    del routed.spec["members"][1]["extra_addresses"]
    calendar.skip(days=1200)
    assert REFUSAL not in list_kinds(routed.run(RENEW))


@pytest.mark.parametrize("is_forward", [True, False])
def test_the_only_tls_version_changes_in_two_steps(tmp_path, is_forward):
    limits = [{"ETCD_TLS_MAX_VERSION": "TLS1.2"}, {"ETCD_TLS_MIN_VERSION": "TLS1.3"}]
    old, new = limits if is_forward else reversed(limits)
    operator = Operator(tmp_path, make_spec(etcd={"settings": old}))
    operator.spec["etcd"]["settings"] = new
    hint = refuse(operator, APPLY)
    operator.spec["etcd"]["settings"] = {}
    operator.run(APPLY)
    operator.spec["etcd"]["settings"] = new
    follow(operator, hint)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_undone", [True, False])
def test_a_key_needs_a_cipher_suite_on_the_member(tmp_path, is_undone):
    settings = {"ETCD_TLS_MAX_VERSION": "TLS1.2", "ETCD_CIPHER_SUITES": ECDSA}
    operator = Operator(tmp_path, make_spec(etcd={"settings": settings}))
    settings["ETCD_CIPHER_SUITES"], operator.spec["pki"] = RSA, {"algorithm": "rsa-2048"}
    hint = refuse(operator, RENEW)
    settings["ETCD_CIPHER_SUITES"] = f"{ECDSA},{RSA}"
    if is_undone:
        settings["ETCD_CIPHER_SUITES"], operator.spec["pki"] = ECDSA, {}
        hint = "imagegen certs renew "
    follow(operator, hint)


@pytest.mark.parametrize(
    ("suite", "name"),
    [
        (ECDSA, "ECDHE-ECDSA-AES128-GCM-SHA256"),
        ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", "ECDHE-RSA-AES256-SHA"),
        ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-RSA-CHACHA20-POLY1305"),
        ("TLS_RSA_WITH_AES_256_GCM_SHA384", "AES256-GCM-SHA384"),
    ],
)
def test_a_suite_has_the_name_that_openssl_knows(suite, name):
    assert translate_suite(suite) == name


@pytest.mark.slow
@pytest.mark.parametrize("has_restarted", [False, True])
def test_another_common_name_is_found_and_the_older_file_repairs_it(shared, own, has_restarted):
    file = shared.folder / "shared.pem"
    shutil.copy(file, shared.folder / "earlier.pem")
    own.ca.backdated /= 2  # the new certificate is newer
    own.share("etcd", keeps_key=True)
    renew_without_check(shared)
    if has_restarted:
        shared.cluster["b"].restart()
    rejected = shared.list_differences("rejected")
    assert [item["member"] for item in rejected] == ["a", "b", "c"]
    assert not any("apply" in item["remedy"] for item in shared.list_differences("setting"))
    shutil.copy(shared.folder / "earlier.pem", file)
    follow(shared, rejected[0]["remedy"])


@pytest.mark.slow
def test_a_lost_source_address_is_found(routed):
    del routed.spec["members"][1]["extra_addresses"]
    renew_without_check(routed)
    [rejected] = routed.list_differences()
    assert (rejected["member"], rejected["kind"]) == ("b", "rejected")
    [addresses] = re.findall(r"`extra_addresses: (.*?)`", rejected["remedy"])
    routed.spec["members"][1]["extra_addresses"] = json.loads(addresses)
    follow(routed, rejected["remedy"])


def test_a_member_that_is_down_or_unreachable_does_not_reject_others(routed):
    routed.cluster["b"].server.dropped = frozenset({routed.cluster["a"].server.member_id})
    routed.cluster.stop("c")
    assert not routed.list_differences("rejected")
