"""Two operators share a cluster, with old copies of its store and old scripts. Nothing goes back.

IMAGEGEN_TEAMS=200 tries more random histories.
"""

import json
import os
import random
import re
from collections import defaultdict
from itertools import count
from pathlib import Path

import pytest
from cryptography import x509

from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.pki.pem import parse_certificates
from imagegen.rollout.hosts import LOST
from imagegen.store.migration import read_stamps
from imagegen.store.store import Store
from tests.documents.rendered import files_in
from tests.harness.simulation.calendar import Calendar
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import ROLES, parse_leaf
from tests.harness.simulation.operator import add_backups
from tests.harness.simulation.scripts import run_script
from tests.harness.simulation.ssh import SimulatedHost
from tests.helpers.command import Run, tree
from tests.helpers.kinds import list_kinds

STEPS = 16
SETTING = "ETCD_SNAPSHOT_COUNT"
OLD = {"old-store", "unknown-cluster"}
CHANGES = (
    *("apply SPEC",) * 4,
    *("certs revoke SPEC --serial NUMBER",) * 2,
    "certs revoke SPEC --client app",
    *("certs renew SPEC", "certs renew SPEC --new-keys", "certs renew SPEC --new-keys --member b"),
)


def list_certificates(operator: SimulatedCluster) -> set[x509.Certificate]:
    return {item for _, _, item in Store(operator.pki, "made").list_issued_certificates()}


class Witness:
    """Remembers what each member has had, and fails if any of it is taken back."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.etcd, self.cluster_id = cluster.etcd, cluster.etcd.cluster_id
        self.revoked: dict[str, set[int]] = defaultdict(set)
        self.values: dict[str, int] = defaultdict(int)
        #: The keys and CAs that each member has now, and those that it has given up.
        self.present: dict[str, set[object]] = defaultdict(set)
        self.retired: dict[str, set[object]] = defaultdict(set)
        self.passwords: list[bytes] = []
        self.check()

    def check(self) -> None:
        password = self.etcd.users.passwords["web"]
        assert password not in self.passwords[:-1], "a replaced password works again"
        self.passwords = [*dict.fromkeys((*self.passwords, password))]
        assert self.etcd.cluster_id == self.cluster_id, "the cluster's writes were discarded"
        for server in self.etcd.servers:
            name, crl = server.name, server.locate("/etc/etcd/client-crl.der")
            entries = x509.load_der_x509_crl(crl.read_bytes()) if crl.exists() else ()
            revoked = {entry.serial_number for entry in entries}
            value = int(parse_env(server.locate(guest.ETCD_DEFAULTS).read_text()).get(SETTING, 0))
            present = {
                server.read_certificate("PEER_").public_key().public_numbers(),
                *parse_certificates(server.locate("/etc/etcd/peer-ca.pem").read_text()),
            }
            assert revoked >= self.revoked[name], f"{name} has lost a revocation"
            assert value >= self.values[name], f"{name} has an earlier setting again"
            assert not present & self.retired[name], f"{name} has a retired key or CA again"
            self.retired[name] |= self.present[name] - present
            self.revoked[name], self.values[name], self.present[name] = revoked, value, present


class Team:
    """Two operators, with all copies and scripts that they have left behind."""

    def __init__(
        self, cluster: SimulatedCluster, folder: Path, chance: random.Random, calendar: Calendar
    ) -> None:
        self.calendar = calendar
        #: The stamps and certificates that any copy of the store has saved.
        self.stamps: set[str] = set()
        self.certificates: set[x509.Certificate] = set()
        self.remember(cluster)
        self.folder, self.chance, self.numbers = folder, chance, count(10_000)
        self.witness = Witness(cluster)
        self.operators = [cluster.share_with(folder / name) for name in ("ann", "bob")]
        self.copies = [cluster.share_with(folder / "first")]
        #: The copy that has changed the members last, as in the team's repository.
        self.newest = self.copies[0]
        self.scripts: list[Path] = []

    def take_step(self) -> None:
        operator = self.chance.choice(self.operators)
        steps = {
            self.change_over_ssh: 4,
            self.change_by_hand: 3,
            self.run_old_script: 2,
            self.say_no: 1,
            self.use_old_copy: 3,
            self.replace_member: 1,
            self.rotate_ca: 1,
            self.restore: 1,
            self.let_expire: 1,
            self.boot_from_render: 1,
            self.change_password: 2,
            self.lose_newest_copy: 2,
        }
        [step] = self.chance.choices([*steps], [*steps.values()])
        print(operator.folder.name, step.__name__)
        step(operator)
        self.remember(operator)
        self.check_everything_is_saved(operator)
        self.witness.check()
        self.copies.append(operator.share_with(self.folder / f"copy-{next(self.numbers)}"))

    def remember(self, operator: SimulatedCluster) -> None:
        self.stamps |= {stamp.id for stamp in read_stamps(operator.pki / "made").stamps}
        self.certificates |= list_certificates(operator)

    def check_everything_is_saved(self, operator: SimulatedCluster) -> None:
        """Check that members have only stamps and certificates that some copy has signed."""
        for server in operator.etcd.servers:
            assert server.locate(guest.STAMP).read_text().split()[0] in self.stamps
            assert {*map(server.read_certificate, ROLES)} <= self.certificates
            assert (
                parse_leaf(server.locate(guest.BACKUP_CERTIFICATE).read_bytes())
                in self.certificates
            )

    def choose_change(self, operator: SimulatedCluster) -> str:
        command, number = self.chance.choice(CHANGES), next(self.numbers)
        if command.startswith("apply") and self.chance.random() < 0.5:
            self.set_value(operator, number)
        return command.replace("NUMBER", str(number))

    def set_value(self, operator: SimulatedCluster, value: int) -> None:
        text = re.sub(r"(?m)^etcd: .*\n", "", operator.path.read_text())
        operator.path.write_text(f"{text}etcd: {{settings: {{{SETTING}: {value}}}}}\n")

    def run(self, operator: SimulatedCluster, command: str, typed: str | None = None) -> set[str]:
        """Run a command, and return the kinds of its errors."""
        done = operator.try_imagegen(*command.replace("SPEC", "cluster.yaml").split(), typed=typed)
        self.remember(operator)
        print(" ", command, done.returncode, *re.findall("(?m)^error.*", done.stderr))
        self.witness.check()
        return {"failed", *list_kinds(done.stderr, about="error")} if done.returncode else set()

    def run_until_accepted(self, operator: SimulatedCluster, command: str) -> bool:
        """Run a command. If its store is refused, follow the hint, which must lead out."""
        before = tree(operator.pki)
        errors = self.run(operator, command)
        if errors & OLD:
            assert tree(operator.pki) == before
            # Only the newest copy has the key of a new CA.
            if self.chance.random() < 0.5 or not self.catch_up(operator):
                self.newest.share_with(operator.folder)
            if (errors := self.run(operator, command)) & OLD:  # two copies have run scripts
                assert self.catch_up(operator)
                errors = self.run(operator, command)
            assert not errors & OLD
        if not errors:
            self.publish(operator)
        return not errors

    def publish(self, operator: SimulatedCluster) -> None:
        self.newest = operator.share_with(self.folder / f"newest-{next(self.numbers)}")

    def catch_up(self, operator: SimulatedCluster) -> bool:
        """Catch up, and correct the spec by the differences, as the command asks."""
        if errors := self.run(operator, "store catch-up SPEC --ssh --yes"):
            assert "wrong-store" in errors
            return False
        report = operator.try_imagegen("diff", "cluster.yaml", "--ssh", "--json").stdout
        for item in json.loads(report)["differences"]:
            if item["subject"] == SETTING:
                own = re.findall(rf"{SETTING}: (\d+)", operator.path.read_text())
                self.set_value(operator, max(map(int, own + re.findall(r"\d+", item["what"]))))
        return True

    # --- the steps ------------------------------------------------------------------------

    def change_over_ssh(self, operator: SimulatedCluster) -> None:
        folder = self.folder / f"scripts-{next(self.numbers)}"
        command = f"{self.choose_change(operator)} --ssh --yes --directory {folder}"
        if self.chance.random() < 0.3:
            remaining, run = iter(range(self.chance.randrange(6))), SimulatedHost.run_script

            def run_or_lose(*arguments: object) -> int:
                return LOST if next(remaining, None) is None else run(*arguments)

            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(SimulatedHost, "run_script", run_or_lose)
                self.run(operator, command)
        else:
            self.run_until_accepted(operator, command)
        self.scripts += sorted(folder.glob("*/apply.sh"))

    def change_by_hand(self, operator: SimulatedCluster) -> None:
        folder = self.folder / f"scripts-{next(self.numbers)}"
        self.run(operator, f"{self.choose_change(operator)} --directory {folder}")
        scripts = sorted(folder.glob("*/apply.sh"))
        self.scripts += scripts
        for script in scripts[: self.chance.randrange(5)]:
            self.run_script(operator, script, self.chance.choice((None, None, 1, 2, 3)))

    def run_old_script(self, operator: SimulatedCluster) -> None:
        for script in self.chance.sample(self.scripts, min(8, len(self.scripts))):
            self.run_script(operator, script, None)

    def run_script(self, operator: SimulatedCluster, script: Path, steps: int | None) -> None:
        done = run_script(operator[script.parent.name], script, steps=steps)
        print(" ", script.relative_to(self.folder), done.returncode, done.stderr[:150])
        self.witness.check()

    def say_no(self, operator: SimulatedCluster) -> None:
        command, before = self.choose_change(operator), tree(operator.pki)
        assert self.run(operator, f"{command} --ssh", typed="n\n")
        assert tree(operator.pki) == before

    def use_old_copy(self, operator: SimulatedCluster) -> None:
        self.chance.choice(self.copies).share_with(operator.folder)

    def replace_member(self, operator: SimulatedCluster) -> None:
        """Replace b, whose machine still answers. Nothing shows the last change of a lost one."""
        operator.stop("b")
        operator.etcd.pass_time(30)
        if not self.run_until_accepted(operator, "member replace SPEC b --ssh"):
            operator.start("b")
            return
        operator.etcd.boot(next(m for m in operator.load_model().members if m.name == "b"))
        disk = self.folder / f"disk-{next(self.numbers)}"
        operator["b"].install_seed(operator.output / "members/b", disk)
        operator.etcd.pass_time(30)
        assert self.run_until_accepted(operator, "member replace SPEC b --ssh")

    def let_expire(self, operator: SimulatedCluster) -> None:
        """Forget the cluster until all leaves have expired. The fourth time, so have the CAs."""
        self.calendar.skip(days=1100)
        for name in operator.names:
            operator[name].restart()
        assert self.run_until_accepted(operator, "certs renew SPEC --ssh --yes")

    def boot_from_render(self, operator: SimulatedCluster) -> None:
        """Check the user-data that a machine would get after an edit of the spec."""
        self.set_value(operator, next(self.numbers))
        done = Run("render", "cluster.yaml", "--member", "a", cwd=operator.folder)
        if not done.status:
            files = files_in(done.out)
            assert files[guest.STAMP]["content"].strip() in self.stamps
            backup = files[guest.BACKUP_CERTIFICATE]["content"]
            assert parse_leaf(backup.encode()) in self.certificates

    def change_password(self, operator: SimulatedCluster) -> None:
        self.run(operator, "auth apply SPEC --ssh")
        self.run_until_accepted(operator, "auth rotate SPEC web --ssh")

    def lose_newest_copy(self, operator: SimulatedCluster) -> None:
        """Renew with an old copy, catch up, and follow the steps. No revoked key may work then."""
        self.use_old_copy(operator)
        self.run(operator, "certs renew SPEC")
        if not self.catch_up(operator):
            return
        self.run(operator, "build SPEC --force")
        for command in ("certs renew SPEC", "apply SPEC"):
            assert not self.run(operator, f"{command} --ssh --yes")
        self.publish(operator)
        certificates = list_certificates(operator)
        serials = set().union(*self.witness.revoked.values())
        keys = [item.public_key() for item in certificates if item.serial_number in serials]
        for certificate in (item for item in certificates if item.public_key() in keys):
            assert not any(server.accepts(certificate, "") for server in operator.etcd.servers)

    def rotate_ca(self, operator: SimulatedCluster) -> None:
        self.run_until_accepted(operator, "certs rotate-ca SPEC --peer --ssh --yes")

    def restore(self, operator: SimulatedCluster) -> None:
        """Restore a snapshot. That is the operator's choice only if the store knows the cluster."""
        (operator.folder / "saved.db").write_bytes(SNAPSHOT)
        command = ("snapshot", "restore", "cluster.yaml", "saved.db", "--ssh", "--yes")
        knows_cluster = operator.record.cluster_id == operator.etcd.cluster_id
        print(" ", operator.try_imagegen(*command).returncode)
        if knows_cluster:
            self.witness.cluster_id = operator.etcd.cluster_id


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("IMAGEGEN_TEAMS", "6"))))
def test_nothing_goes_back(authenticated, calendar, tmp_path, seed):
    add_backups(authenticated)
    authenticated.imagegen("apply", "cluster.yaml", "--ssh", "--yes")
    team = Team(authenticated, tmp_path / "team", random.Random(seed), calendar)
    for _ in range(STEPS):
        team.take_step()
    team.run_old_script(team.operators[0])
