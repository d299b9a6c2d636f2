"""Each setting has the outcome that the manual states, and each form of spec lives on."""

import copy
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from imagegen.specification.outcomes import OUTCOMES, Outcome, find_outcome
from imagegen.specification.reference import spec_schema
from tests.conftest import EXAMPLES, ROOT
from tests.helpers.examples import read_example
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import archive, elf, sha256
from tests.real_etcd.brought import BroughtCa

from .company import Company
from .operator import APPLY, RENEW, UPGRADE, Operator, make_spec
from .routine import live_through_routine, replace_member
from .rows import EDITS, change

#: `make test` runs these, and `.ci/run full` all.
SAMPLE = ("pki.layout", "icc-etcd-plain.yaml")
SPECS = [
    str(path.relative_to(EXAMPLES))
    for path in sorted(EXAMPLES.rglob("*.yaml"))
    if "\nmembers:" in path.read_text()
]


def mark(names) -> list:
    slow = (pytest.mark.slow, pytest.mark.full)
    return [pytest.param(name, marks=() if name in SAMPLE else slow) for name in names]


def list_settings(schema: dict, path: str = "") -> Iterator[str]:
    for inner in (schema.get("items"), schema.get("additionalProperties")):
        if isinstance(inner, dict) and "properties" in inner:
            schema = inner
    if "properties" not in schema:
        yield path
    for name, setting in schema.get("properties", {}).items():
        yield from list_settings(setting, f"{path}.{name}".lstrip("."))


def test_each_setting_has_an_outcome():
    assert [path for path in list_settings(spec_schema()) if not find_outcome(path)] == []


def test_each_outcome_has_an_edit():
    assert EDITS.keys() == OUTCOMES.keys()


def write_named_files(folder: Path) -> None:
    """Write the files that the edits and the examples name, except for `pki.imports`."""
    secrets = dict.fromkeys(("environment", "restic.env"), b"AWS_ACCESS_KEY_ID=a\n")
    secrets |= {name: name.encode() for name in ("password", "other-password", "restic-password")}
    for name in ("ssh-key", "other-ssh-key"):
        key = Ed25519PrivateKey.generate()
        secrets[name] = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    for name, content in secrets.items():
        (folder / name).touch(0o600)
        (folder / name).write_bytes(content)
    BroughtCa(folder, "other-ca")
    (folder / "templates").mkdir()
    text = (ROOT / "cloud_init_templates/etcd.env.j2").read_text()
    (folder / "templates/etcd.env.j2").write_text(f"{text}GOGC=50\n")


def check_applied(operator: Operator, path: str) -> None:
    assert operator.list_differences()
    operator.run(APPLY)
    assert not operator.list_differences()


def check_renewed(operator: Operator, path: str) -> None:
    certificates = [*operator.cluster.pki.glob("made/current/**/*.pem")]
    before = [file.read_text() for file in certificates]
    operator.run(RENEW)
    operator.run(APPLY)
    assert [file.read_text() for file in certificates] != before
    assert not operator.list_differences()
    operator.run("build --refresh")


def check_upgraded(operator: Operator, path: str) -> None:
    before = operator.cluster["b"].server.version
    operator.run(UPGRADE)
    assert before not in {server.version for server in operator.cluster.etcd.servers}


def check_authenticated(operator: Operator, path: str) -> None:
    gets_password = path in ("clients.for", "clients.password")
    if gets_password:  # the certificate loses its common name
        operator.run(RENEW)
    operator.run("build --refresh")
    operator.run(APPLY)
    operator.run("auth plan --exit-code", status=2)
    if gets_password:
        assert "--reset-passwords" in operator.run("auth apply --yes", status=1)
    operator.run(f"auth apply --yes {'--reset-passwords' * gets_password}")
    operator.run("auth plan --exit-code")


def check_new_seed(operator: Operator, path: str) -> None:
    assert "Give c its new seed" in operator.run("build --force")
    operator.cluster.install_seeds("c")


def check_left_out(operator: Operator, path: str) -> None:
    starts = operator.count_starts()
    operator.run(APPLY)
    assert "only-new-machines" in list_kinds(operator.run("diff --ssh"))
    assert operator.count_starts() == starts


def check_replaced(operator: Operator, path: str) -> None:
    output = operator.run(APPLY) + operator.run("diff --ssh")
    assert {"only-new-machines", "unapplied"} & {*list_kinds(output)}
    assert "by hand" not in output
    for name in "abc":
        replace_member(operator, name)
    assert not operator.list_differences()


def check_without_effect(operator: Operator, path: str) -> None:
    if path == "clients.name":  # the certificate with the old name is still valid
        [access] = operator.list_differences()
        assert access["subject"] == "client app"
        operator.run("certs revoke --client app --ssh --yes")
    assert not operator.list_differences()
    operator.run(APPLY)
    assert "only-new-machines" not in list_kinds(operator.run("diff --ssh"))
    operator.run("build --refresh")


CHECKS = {
    Outcome.APPLY: check_applied,
    Outcome.RENEW: check_renewed,
    Outcome.ROTATE: check_without_effect,  # until the rotation of the routine
    Outcome.UPGRADE: check_upgraded,
    Outcome.AUTH: check_authenticated,
    Outcome.NEW_SEED: check_new_seed,
    Outcome.NEW_MACHINES: check_left_out,
    Outcome.REPLACE: check_replaced,
    Outcome.NONE: check_without_effect,
}


@pytest.mark.parametrize("path", mark(EDITS))
def test_an_edit_has_its_outcome_and_the_cluster_lives_on(path, tmp_path):
    edit, outcome, spec = EDITS[path], OUTCOMES[path], make_spec()
    change(spec, edit.before)
    write_named_files(tmp_path)
    company, operator = Company(tmp_path, spec), Operator(tmp_path, spec)
    if spec.get("authentication"):
        operator.run("auth apply --yes")
    earlier = copy.deepcopy(spec)

    change(spec, {path: edit.value, **edit.also})
    if path == "install.bundle":
        file = archive(tmp_path, "3.5.37", dict.fromkeys(("etcd", "etcdctl", "etcdutl"), elf()))
        spec["install"]["bundle"][0]["sha256"] = sha256(file)
    if outcome is Outcome.REFUSED or (outcome is Outcome.ROTATE and company.imports):
        assert "hint: " in operator.run(APPLY, status=1)
        assert operator.count_starts() == [0, 0, 0]
        spec.clear()
        spec.update(earlier)
    else:
        if path.startswith("pki.imports"):
            company.issue_leaves()
        CHECKS[outcome](operator, path)
    live_through_routine(operator, company)


@pytest.mark.parametrize("path", ["client_endpoints", "domain", "etcd.quota", "install.release"])
def test_diff_names_the_command_of_the_manual(path, tmp_path):
    edit, spec = EDITS[path], make_spec()
    change(spec, edit.before)
    operator = Operator(tmp_path, spec)
    change(spec, {path: edit.value, **edit.also})
    output = operator.run("diff")
    assert OUTCOMES[path].remedy.replace("SPEC", "cluster.yaml") in output
    assert "not_before" not in output


@pytest.mark.parametrize("name", mark(SPECS))
def test_an_example_lives_through_the_routine(name, tmp_path):
    for base in (EXAMPLES / name).parent.glob("base.yaml"):
        (tmp_path / base.name).write_text(read_example(base))
    write_named_files(tmp_path)
    spec = yaml.safe_load(read_example(EXAMPLES / name))
    company = Company(tmp_path, spec)
    live_through_routine(Operator(tmp_path, spec), company)
