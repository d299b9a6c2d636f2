"""Situations in which a member's files differ from the spec or from the store."""

import json
import re
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from imagegen.documents import guest
from imagegen.health.findings.connectivity import ACCIDENTAL
from tests.conftest import TEMPLATES
from tests.health.hints.company import IMPORTED_CA, IMPORTED_LEAVES, issue_leaves
from tests.health.hints.incidents import add_own_writes, start_other_cluster
from tests.health.hints.operator import Operator
from tests.helpers.command import append, edit
from tests.helpers.releases import install_section

APP, PLAIN = "clients: [{name: app}]\n", "first_boot: plain\n"
RELEASE = f"{install_section('3.6.18')}\n"
AUTHENTICATION = f"{RELEASE}authentication: true\nclients: [{{name: app, access: root}}]\n"


@dataclass(frozen=True)
class Fault:
    """What happens to three members, and the kinds of findings that this must cause."""

    kinds: str
    happen: Callable[[Operator], object] = lambda _: None
    #: The spec's settings at the first build, and the days since then.
    settings: str = APP
    age: int = 0
    #: How long the company's CA and its certificates remain valid.
    ca_days: int = 2000
    leaf_days: int = 300


def add_to_spec(text: str) -> Callable[[Operator], None]:
    return lambda operator: append(operator.spec, f"{text}\n")


def set_on_member(operator: Operator, *, line: str, restart: bool = False) -> None:
    append(operator.etcd.server("b").locate(guest.ETCD_DEFAULTS), f"{line}\n")
    if restart:
        operator.cluster["b"].restart()


def delete(*paths: str) -> Callable[[Operator], None]:
    def happen(operator: Operator) -> None:
        for path in paths:
            operator.etcd.server("b").locate(path).unlink()

    return happen


def change_directory_everywhere(operator: Operator) -> None:
    """Do what `status` of 0.8.0 advised after a change of the spec."""
    append(operator.spec, "etcd: {data_directory: /var/lib/etcd/new}\n")
    operator.cluster["b"].write(f"{guest.STATE_DIRECTORY}/ran", b"/ /var/lib/etcd b token\n")
    set_on_member(operator, line="ETCD_DATA_DIR=/var/lib/etcd/new")


def roll_back(operator: Operator, *commands: str) -> None:
    """Run commands, and then give b the files that it had before them."""
    machine, copy = operator.cluster["b"], operator.folder / "earlier"
    shutil.copytree(machine.server.locate("/etc"), copy)
    operator.do(*commands)
    shutil.rmtree(machine.server.locate("/etc"))
    copy.rename(machine.server.locate("/etc"))
    machine.restart()


def miss_revocation(operator: Operator) -> None:
    roll_back(operator, "certs revoke SPEC --client app --ssh", "build SPEC --force")


def miss_revocation_during_rotation(operator: Operator) -> None:
    operator.do("certs rotate-ca SPEC --client --ssh")
    miss_revocation(operator)


def revoke_with_old_release(operator: Operator) -> None:
    operator.do("certs revoke SPEC --client app --ssh", "build SPEC --force")
    for file in operator.cluster.pki.rglob("*-probe*"):
        file.unlink()


def miss_rotation(operator: Operator, *, ca: str) -> None:
    operator.do("certs renew SPEC --ssh")
    later_steps = ["certs rotate-ca SPEC --next --ssh --yes"] * 3 if ca == "client" else []
    roll_back(operator, f"certs rotate-ca SPEC --{ca} --ssh", *later_steps)


def forget_script(operator: Operator) -> None:
    operator.do("certs renew SPEC --new-keys")
    operator.cluster.run_scripts("renew", order="ac")


def import_new_files(operator: Operator) -> None:
    issue_leaves(operator.folder, days=500)
    operator.do("build SPEC --force")


def drop_own_crl(operator: Operator) -> None:
    other = operator.copy_to(operator.folder.with_name("other"))
    other.do("certs revoke SPEC --serial 7 --ssh")
    crl = other.etcd.server("a").locate("/etc/etcd/client-crl.der").read_bytes()
    for name in operator.cluster.names:
        operator.cluster[name].write("/etc/own.der", crl)
    append(operator.spec, "etcd: {settings: {ETCD_CLIENT_CRL_FILE: /etc/own.der}}\n")
    operator.do("apply SPEC --ssh")
    operator.spec.write_text(operator.original)


def change_unit_and_template(operator: Operator) -> None:
    (operator.folder / "own").mkdir()
    shutil.copy(TEMPLATES / "etcd-dropin.conf.j2", operator.folder / "own")
    append(operator.folder / "own/etcd-dropin.conf.j2", "Nice=-5\n")
    append(operator.spec, "templates: own\n")
    append(operator.etcd.server("b").locate(guest.ETCD_DROPIN), "User=root\n")


def lose_plain_check(operator: Operator) -> None:
    file = operator.etcd.server("b").locate(guest.SEED_DROPIN)
    file.write_text(re.sub("ExecCondition.*\n", "", file.read_text()))


def fail_in_site(operator: Operator) -> None:
    result = dict.fromkeys(("cluster_id", "step", "reason", "hint"), "")
    result |= {"state": "healthy", "site_errors": ["a command has failed"]}
    operator.cluster["b"].write(guest.RESULT, json.dumps(result).encode())


def start_by_accident(operator: Operator) -> None:
    add_own_writes(operator, "c")
    operator.etcd.server("c").foreign = ACCIDENTAL


def start_with_other_token(operator: Operator) -> None:
    start_other_cluster(operator)
    operator.etcd.server("c").foreign_members = operator.etcd.state.members


def lose_wal(operator: Operator) -> None:
    add_own_writes(operator, "c")
    operator.etcd.stop("c")
    operator.etcd.server("c").refusal = "/var/lib/etcd contains a database without its WAL"
    operator.etcd.pass_time(30)


def run_version(operator: Operator, *, version: str) -> None:
    for server in operator.etcd.servers:
        server.version = version
    operator.cluster.install_seeds()


def use_other_copy(operator: Operator) -> None:
    other = operator.cluster.share_with(operator.folder.with_name("other"))
    other.imagegen("certs", "revoke", "cluster.yaml", "--serial", "7", "--ssh", "--yes")


_EXPIRY, _KEYS = "certificate-expiry", ("/etc/etcd/server-key.pem", "/etc/etcd/peer-key.pem")
FAULTS = {
    "data-disk-in-spec": Fault("diff:setting", add_to_spec("data_disk: {device: /dev/sdb}")),
    "wal-in-plain-spec": Fault(
        "diff:setting", add_to_spec("etcd: {wal_directory: /var/lib/etcd/wal}"), PLAIN
    ),
    "directory-everywhere": Fault("unsafe-setting diff:setting", change_directory_everywhere),
    "wal-on-member": Fault(
        "unsafe-setting diff:setting", partial(set_on_member, line="ETCD_WAL_DIR=/wal")
    ),
    "peer-url-on-member": Fault(
        "diff:setting",
        partial(set_on_member, line="ETCD_INITIAL_ADVERTISE_PEER_URLS=https://x:1", restart=True),
    ),
    "force-new-cluster": Fault(
        "unsafe-setting diff:unknown-setting",
        partial(set_on_member, line="ETCD_FORCE_NEW_CLUSTER=true"),
    ),
    "config-file": Fault("unsafe-setting", partial(set_on_member, line="ETCD_CONFIG_FILE=/x")),
    "old-crl": Fault("gone-back revocation-list diff:crl", miss_revocation),
    "old-crl-in-rotation": Fault("gone-back revocation-list", miss_revocation_during_rotation),
    "crl-of-old-release": Fault("revocation-list", revoke_with_old_release),
    "own-crl-dropped": Fault("diff:setting", drop_own_crl),
    "before-peer-rotation": Fault(
        "peer-certificate diff:ca diff:certificate", partial(miss_rotation, ca="peer")
    ),
    "before-client-rotation": Fault(
        "server-certificate diff:ca", partial(miss_rotation, ca="client")
    ),
    "paused-rotation": Fault("unfinished-run", lambda o: o.do("certs rotate-ca SPEC --peer")),
    "missing-key": Fault("diff:key", delete(_KEYS[1])),
    "missing-keys-with-authentication": Fault("diff:key", delete(*_KEYS), AUTHENTICATION),
    "forgotten-script": Fault("server-certificate diff:key", forget_script, AUTHENTICATION),
    "expiring": Fault(_EXPIRY, settings="", age=1080),
    "imported-files-replaced": Fault(
        "diff:certificate server-certificate", import_new_files, IMPORTED_LEAVES
    ),
    "imported-key-missing": Fault(
        "diff:key", delete("/etc/etcd/kubernetes-key.pem"), IMPORTED_LEAVES
    ),
    "imported-files-expiring": Fault(_EXPIRY, settings=IMPORTED_LEAVES, leaf_days=20),
    "imported-ca-expiring": Fault(
        f"{_EXPIRY} revocation-list",
        lambda o: o.do("certs revoke SPEC --serial 7 --ssh"),
        IMPORTED_CA,
        ca_days=20,
    ),
    "plain-under-guarded-spec": Fault("diff:file", lambda o: edit(o.spec, PLAIN, ""), PLAIN),
    "plain-without-check": Fault("diff:file", lose_plain_check, PLAIN),
    "missing-program": Fault("diff:file", delete(guest.PROGRAM)),
    "changed-unit": Fault("diff:file", change_unit_and_template),
    "site-error": Fault("site-error", fail_in_site),
    "accidental": Fault("accidental-cluster", start_by_accident),
    "other-token": Fault("wrong-token", start_with_other_token),
    "lost-wal": Fault("refused-start", lose_wal),
    "version-without-package": Fault(
        "versions diff:version", add_to_spec("etcd: {version: '3.6'}")
    ),
    "release-in-spec": Fault("versions diff:version", add_to_spec(RELEASE)),
    "corrupting-version": Fault("versions", partial(run_version, version="3.5.2")),
    "old-copy": Fault("old-store diff:old-store", use_other_copy),
}
