"""An old root disk takes back what the data disk has kept, but never a newer seed's files."""

import json
import shutil

import pytest

from imagegen.documents import guest
from imagegen.health.machine_check import MemberStamp
from imagegen.inspection.seed.write_files import decode_content
from imagegen.on_member.common.data import KEPT_STATE
from imagegen.on_member.common.environment import parse_environment
from imagegen.on_member.common.kept_state import keep_newest_state
from tests.conftest import require_program
from tests.documents.rendered import files_in
from tests.harness.simulation.operator import APPLY, BUILD, QUOTA, RENEW, REVOKE, SSH
from tests.helpers.command import append, edit, tree

CRL = "/etc/etcd/client-crl.der"


class Member:
    """Member b, whose data stays while it gets other root disks."""

    def __init__(self, operator, folder) -> None:
        self._operator, self.root, self.data = operator, folder / "root", folder / "data"
        (self.data / "member").mkdir(parents=True)
        self.copy = self.data / "member" / KEPT_STATE
        self.first_seed = self.change()

    def change(self, *command: str) -> str:
        """Run a command over SSH. Boot from the seed that a build then writes, and return it."""
        if command:
            self._operator.imagegen(*command, *SSH)
            self._operator.imagegen(*BUILD)
        seed = (self._operator.output / "members/b/user-data").read_text()
        self.boot(seed)
        return seed

    def boot(self, seed: str) -> str:
        shutil.rmtree(self.root, ignore_errors=True)
        for path, entry in files_in(seed).items():
            self.locate(path).parent.mkdir(parents=True, exist_ok=True)
            self.locate(path).write_bytes(decode_content(entry))
        settings = self.locate(guest.ETCD_DEFAULTS)
        edit(settings, "=/var/lib/etcd", f"={self.data}")
        edit(settings, "=/etc/", f"={self.root}/etc/")
        return keep_newest_state({"root": str(self.root)})

    def locate(self, path: str):
        return self.root / path.lstrip("/")

    @property
    def state(self) -> tuple[dict[str, str], dict[str, str], str]:
        """Return etcd's settings, its files, and the stamp."""
        settings = parse_environment(self.locate(guest.ETCD_DEFAULTS).read_text())
        return settings, tree(self.locate("/etc/etcd")), self.locate(guest.STAMP).read_text()


@pytest.fixture
def member(simulated, tmp_path) -> Member:
    require_program("openssl")
    return Member(simulated, tmp_path)


def test_an_old_seed_gets_the_revocations_settings_and_certificates_back(member, simulated):
    member.change(*REVOKE)
    member.change(*RENEW)
    append(simulated.path, QUOTA)
    member.change(*APPLY)
    newest = member.state
    assert "out of date" in member.boot(member.first_seed)
    assert member.state == newest
    assert "PRIVATE" not in member.copy.read_text()


def test_a_newer_seed_wins(member, simulated):
    append(simulated.path, QUOTA)
    member.change(*APPLY)
    edit(simulated.path, QUOTA, "")
    member.change(*APPLY)
    assert "ETCD_QUOTA_BACKEND_BYTES" not in member.state[0]


@pytest.mark.slow
def test_the_copy_does_not_undo_store_use(member, simulated):
    first = member.state[1]
    member.change(*RENEW)
    simulated.imagegen("store", "use", "1", "cluster.yaml")
    member.change(*APPLY)
    assert member.state[1] == first


@pytest.mark.slow
def test_after_new_keys_only_the_crl_comes_back_and_the_stamp_shows_that(member):
    _, first_files, first_stamp = member.state
    member.change(*RENEW, "--new-keys")
    member.change(*REVOKE)
    crl = member.state[1]["client-crl.der"]
    member.boot(member.first_seed)
    assert member.state[1] == first_files | {"client-crl.der": crl}
    assert MemberStamp.parse(member.state[2]) == MemberStamp(id=first_stamp.strip(), is_behind=True)


def test_a_setting_that_names_a_missing_file_stays_behind(member, simulated):
    member.change(*REVOKE)
    crl = member.locate(CRL).read_bytes()
    append(member.locate(guest.ETCD_DEFAULTS), f"ETCD_AUTH_TOKEN=jwt,priv-key={member.root}/key\n")
    keep_newest_state({"root": str(member.root)})
    member.boot(member.first_seed)
    assert ("ETCD_AUTH_TOKEN" in member.state[0], member.locate(CRL).read_bytes()) == (False, crl)


def test_settings_are_taken_whole_or_not_at_all_but_a_higher_quota_always(member, simulated):
    first = member.state[0]
    append(simulated.path, QUOTA)
    member.change(*APPLY)
    quota = {"ETCD_QUOTA_BACKEND_BYTES": member.state[0]["ETCD_QUOTA_BACKEND_BYTES"]}
    logs = f"ETCD_LOG_OUTPUTS={member.root}/etcd.log\nETCD_ENABLE_LOG_ROTATION=true\n"
    append(member.locate(guest.ETCD_DEFAULTS), logs)
    keep_newest_state({"root": str(member.root)})
    member.boot(member.first_seed)
    assert member.state[0] == first | quota
    assert MemberStamp.parse(member.state[2]).is_behind


@pytest.mark.slow
def test_a_root_disk_that_stays_behind_keeps_a_later_edit_by_hand(member, simulated):
    member.change(*RENEW, "--new-keys")
    append(simulated.path, QUOTA)
    member.change(*APPLY)
    member.boot(member.first_seed)
    append(member.locate(guest.ETCD_DEFAULTS), "ETCD_LOG_LEVEL=debug\n")
    edited = member.state
    assert (keep_newest_state({"root": str(member.root)}), member.state) == ("", edited)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "damage",
    [lambda text: text[:100], lambda _: "[]", lambda text: text.replace("ETCD_NAME", "ETCD_NAMF")],
    ids=["cut", "other JSON", "changed"],
)
def test_a_damaged_copy_changes_nothing_and_is_replaced(damage, member):
    first = member.state
    member.change(*REVOKE)
    member.copy.write_text(damage(member.copy.read_text()))
    assert (member.boot(member.first_seed), member.state) == ("", first)
    assert json.loads(member.copy.read_text())["state"]["stamp"] == first[2]
