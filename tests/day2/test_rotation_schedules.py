"""Rotate a CA under random interruptions, on simulated members.

Each schedule is one rotation. Scripts of any step run in any order and are interrupted after any
change, members restart at random, and the operator requests the next step at any time. Any two
members must always accept each other's certificates, and the rotation must complete once the faults
stop. Here it is known what members trust; tests/real_etcd/test_renewal.py detects it with etcd.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from datetime import timedelta
from pathlib import Path
from random import Random

import pytest
from cryptography import x509

from imagegen.base.problems import ProblemsError
from imagegen.cluster.cluster import Member
from imagegen.day2 import rotate_ca as rotating
from imagegen.live.client import Caller
from imagegen.output.build import build_cluster
from imagegen.output.load import LoadedSpec, load_spec
from imagegen.output.options import Options
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import parse_certificates
from tests.conftest import NOW

SPEC = """
cluster: made
members:
  - {name: a, address: 192.0.2.11}
  - {name: b, address: 192.0.2.12}
  - {name: c, address: 192.0.2.13}
pki: {layout: lab}
"""


def names_in(pem: str) -> set[str]:
    return {certificate.subject.rfc4514_string() for certificate in parse_certificates(pem)}


@dataclass
class Machine:
    """The certificate and CAs in a member's files, and the CAs that its etcd has read."""

    leaf: x509.Certificate
    file: set[str]
    trusts: set[str]

    def accepts(self, other: x509.Certificate) -> bool:
        return other.issuer.rfc4514_string() in self.trusts


@dataclass
class Life:
    """One rotation from its first step."""

    loaded: LoadedSpec
    options: Options
    random: Random
    machines: dict[str, Machine] = field(default_factory=dict)
    #: The PKI after each step, the latest last.
    steps: list[Pki] = field(default_factory=list)
    log: list[str] = field(default_factory=list)

    def advance(self, *, begin: bool = False) -> bool:
        """Start the rotation or take its next step. Return whether it is complete."""
        self.options = replace(self.options, now=self.options.now + timedelta(minutes=1))
        plan = rotating.rotate_ca(self.loaded, self.options, None, go_on=not begin)
        self.steps.append(plan.pki)
        self.log.append(f"step {plan.step}")
        if begin:
            for member in plan.cluster.members:
                [old] = parse_certificates(plan.pki.members[member.name].server.certificate_pem)
                trusted = {old.issuer.rfc4514_string()}
                self.machines[member.name] = Machine(leaf=old, file=trusted, trusts=trusted)
        return plan.step is None

    def apply(self, name: str, pki: Pki, *, changes: int = 3) -> None:
        """Run a member's script, and interrupt it after a number of changes."""
        machine = self.machines[name]
        [leaf] = parse_certificates(pki.members[name].server.certificate_pem)
        self.log.append(f"{name}: {changes} changes of step {self.steps.index(pki) + 1}")
        if leaf.not_valid_before_utc < machine.leaf.not_valid_before_utc:
            return  # the script refuses, because it is outdated
        if changes > 0:
            machine.leaf = leaf
        rotation = pki.rotation
        if changes > 1 and not (rotation and rotation.step == 2):  # the CAs are the same then
            machine.file = names_in(pki.ca.certificate_pem)
        if changes > 2:
            machine.trusts = machine.file
        self.check()

    def restart(self, name: str) -> None:
        self.log.append(f"{name} restarts")
        self.machines[name].trusts = self.machines[name].file
        self.check()

    def check(self) -> None:
        for machine in self.machines.values():
            assert all(machine.accepts(other.leaf) for other in self.machines.values())


@pytest.fixture
def life(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, built: Path) -> Life:
    shutil.copytree(built / "pki", tmp_path / "pki", symlinks=True)
    loaded = load_spec(built / "cluster.yaml", now=NOW)
    life = Life(loaded, Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki"), Random(0))
    names = {f"https://192.0.2.1{number}": name for number, name in enumerate("abc", 1)}

    def accepts_certificate(caller: Caller, url: str, _: Role) -> bool:
        [certificate] = parse_certificates(caller.certificate.read_text())
        return life.machines[names[url.rpartition(":")[0]]].accepts(certificate)

    def check_served(_: str, pki: Pki, member: Member, role: Role, __: Caller) -> str:
        credential = pki.members[member.name].get_credential(role)
        [expected] = parse_certificates(credential.certificate_pem)
        return "" if life.machines[member.name].leaf == expected else "serves another"

    monkeypatch.setattr(rotating, "accepts_certificate", accepts_certificate)
    monkeypatch.setattr(rotating, "_check_served", check_served)
    monkeypatch.setattr(rotating, "_find_leader", lambda *_: None)
    return life


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("built")
    (folder / "cluster.yaml").write_text(SPEC)
    options = Options(now=NOW, output=folder / "out", pki=folder / "pki")
    build_cluster(load_spec(folder / "cluster.yaml", now=NOW), options)
    return folder


@pytest.mark.parametrize("seed", range(25))
def test_members_always_accept_each_other(life: Life, seed: int) -> None:
    life.random = chance = Random(seed)
    over = life.advance(begin=True)
    try:
        for _ in range(chance.randrange(40)):
            name = chance.choice("abc")
            match chance.randrange(5):
                case 0 | 1:
                    life.apply(name, life.steps[-1], changes=chance.randrange(4))
                case 2:
                    life.apply(name, chance.choice(life.steps), changes=chance.randrange(4))
                case 3:
                    life.restart(name)
                case 4 if not over:
                    try:
                        over = life.advance()
                    except ProblemsError:
                        life.log.append("not yet")
        while not over:
            for name in "abc":
                life.apply(name, life.steps[-1])
            over = life.advance()
        assert len(set(map(len, (m.trusts for m in life.machines.values())))) == 1
    except Exception as error:
        error.add_note("\n".join(life.log))
        raise
