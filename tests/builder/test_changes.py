"""imagegen diff: what a build would change, and how that affects running members."""

import json
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from imagegen.documents import guest
from imagegen.documents.templates import read_shipped
from imagegen.store.record import ObservedStatus
from imagegen.store.store import Store
from tests.conftest import EXAMPLES, NOW
from tests.helpers.command import KEY, Run, edit, tree
from tests.helpers.releases import install_section

SPEC = "icc-etcd.yaml"


@pytest.fixture
def built(tmp_path: Path) -> Path:
    """Build the example cluster, and return its folder. Tests then change the spec."""
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    assert Run("build", SPEC, cwd=tmp_path).status == 0
    return tmp_path


def diff_effects(built: Path, *flags: str) -> dict[tuple[str, str], str]:
    """Return the effect of each change, by member and changed item."""
    before = tree(built)
    run = Run("diff", SPEC, "--json", *flags, cwd=built)
    assert run.status == 0, run.err
    assert KEY not in run.out + run.err
    assert tree(built) == before
    listed = json.loads(run.out)["changes"]
    return {(change["member"], change["what"]): change["effect"] for change in listed}


def append(built: Path, text: str) -> None:
    with (built / SPEC).open("a") as spec:
        spec.write(text)


@pytest.mark.slow
def test_an_unchanged_spec_has_no_differences(built):
    """The same spec and store never differ, even at a later date."""
    assert diff_effects(built) == {}
    later = datetime.now(UTC) + timedelta(days=20)
    assert diff_effects(built, "--now", later.isoformat()) == {}
    for directory in ("out", "out/icc-etcd"):
        assert "would change nothing" in Run("diff", SPEC, directory, cwd=built).out


@pytest.mark.slow
def test_a_build_notes_settings_that_running_members_lack(built):
    """A build notes settings that running members do not receive. New instances receive all."""
    build = ("build", SPEC, "--force")
    append(built, "etcd: {quota: 4GiB}\n")
    assert "imagegen apply" not in Run(*build, cwd=built).err
    store = Store(built / "pki", "icc-etcd")
    with store.open_locked() as stored:
        members = stored.record.members
        cluster_id = stored.record.cluster_id
        store.record_event(
            ObservedStatus(
                at=NOW,
                cluster_id=cluster_id,
                members=members,
                raft_term=2,
                raft_index=9,
                revision=1,
            )
        )
    assert "imagegen apply" not in Run(*build, cwd=built).err
    text = (built / SPEC).read_text()
    moved = text.replace("4GiB", "5GiB, data_directory: /srv/etcd")
    (built / SPEC).write_text(moved)
    assert "ETCD_DATA_DIR\nhint: " in Run("apply", SPEC, cwd=built).err
    stderr = Run(*build, cwd=built).err
    assert "ETCD_QUOTA_BACKEND_BYTES\nhint: run `imagegen apply icc-etcd.yaml" in stderr
    assert "ETCD_DATA_DIR\nhint: " in stderr
    assert "ETCD_DATA_DIR" in Run("apply", SPEC, cwd=built).err, "a build does not move the data"
    (built / SPEC).write_text(text + "generation: 2\n")
    assert "imagegen apply" not in Run(*build, cwd=built).err


EFFECTS = {
    "tuning": ("etcd: {quota: 4GiB}\n", "ETCD_QUOTA_BACKEND_BYTES", "restart"),
    "data directory": ("etcd: {data_directory: /srv/etcd}\n", "ETCD_DATA_DIR", "replace"),
    "names": ("hosts: [{address: 10.9.9.9, names: [x]}]\n", "/etc/hosts", "ignored"),
    "packages": ("extra_user_data: {packages: [htop]}\n", "user-data packages", "ignored"),
    "first boot": ("after_boot: scrub\n", "first boot's after_boot", "ignored"),
}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", EFFECTS)
def test_effect_of_a_setting(built, name):
    """Each setting is reported with the effect that its reader gives it."""
    text, what, effect = EFFECTS[name]
    append(built, text)
    effects = diff_effects(built)
    for number in range(1, 6):
        assert effects[f"icc-etcd-{number}", what] == effect


def test_one_change_has_one_effect(built):
    """A changed file also changes its digest for first boot, which means nothing to a reader."""
    append(built, "etcd: {quota: 4GiB}\n")
    assert {(what, effect) for (_, what), effect in diff_effects(built).items()} == {
        ("ETCD_QUOTA_BACKEND_BYTES", "restart")
    }


@pytest.mark.slow
def test_backups_reach_running_members_by_apply(built):
    """Say so, and never show the repository's password."""
    (built / "password").write_text("correct horse")
    append(built, "backup: {repository: /srv/backups, password_file: password}\n")
    effects = diff_effects(built)
    for path in (guest.BACKUP_TIMER, guest.BACKUP_PASSWORD):
        assert effects["icc-etcd-1", path] == "apply"
    assert "correct horse" not in Run("diff", SPEC, cwd=built).out


@pytest.mark.slow
def test_comments_in_units_do_not_matter(built):
    """Another version's comments are no reason to restart etcd, but settings are."""
    (built / "own").mkdir()
    path, text = built / "own/etcd-dropin.conf.j2", read_shipped("etcd-dropin.conf.j2")
    setting = "StartLimitIntervalSec=0\n"
    assert text.count(setting) == 1
    path.write_text(text.replace(setting, f"# Restart it without limit.\n\n{setting}"))
    assert diff_effects(built, "--templates", "own") == {}
    path.write_text(text.replace(setting, setting.replace("0", "9")))
    assert diff_effects(built, "--templates", "own")["icc-etcd-1", guest.ETCD_DROPIN] == "restart"


def test_a_new_generation_repeats_first_boot(built):
    """Only the member with the new generation changes."""
    edit(built / SPEC, "address: 10.240.0.11", "address: 10.240.0.11\n    generation: 2")
    effects = diff_effects(built)
    assert effects["icc-etcd-1", "meta-data instance-id"] == "first-boot"
    assert {member for member, _ in effects} == {"icc-etcd-1"}


@pytest.mark.slow
def test_an_additional_name_needs_a_new_certificate(built):
    """An additional name needs a new certificate for the same key, but no restart."""
    edit(built / SPEC, "address: 10.240.0.12", "address: 10.240.0.12\n    dns_names: [db.example]")
    effects = diff_effects(built)
    assert effects["icc-etcd-2", "/etc/etcd/kubernetes.pem"] == "handshake"
    assert ("icc-etcd-2", "/etc/etcd/kubernetes-key.pem") not in effects
    shown = Run("diff", SPEC, cwd=built).out
    assert "db.example" in shown


@pytest.mark.slow
def test_a_new_ca_needs_a_restart(built):
    """A new private key is reported without its content."""
    rotate = ("certs", "rotate-ca", SPEC, "--offline")
    assert Run("certs", "renew", SPEC, "--new-keys", cwd=built).status == 0
    assert Run(*rotate, cwd=built).status == 0
    assert diff_effects(built)["icc-etcd-3", "/etc/etcd/ca.pem"] == "restart"
    assert Run(*rotate, "--next", cwd=built).status == 0
    effects = diff_effects(built)
    assert effects["icc-etcd-3", "/etc/etcd/ca.pem"] == "restart"
    assert effects["icc-etcd-3", "/etc/etcd/kubernetes-key.pem"] == "handshake"
    run = Run("diff", SPEC, cwd=built)
    assert "another private key" in run.out
    assert KEY not in run.out


@pytest.mark.slow
def test_possible_secrets_are_not_shown(built):
    """Users copy the output to tickets and CI logs."""
    append(
        built,
        """extra_user_data:
  chpasswd: {list: "root:hunter1"}
  timezone: UTC
  write_files:
    - {path: /srv/a, encoding: b64, content: aHVudGVyMQ==}
    - {path: /srv/b, permissions: "0600", content: hunter1}
    - {path: /srv/c, content: "hello, with BEGIN CERTIFICATE in it"}
""",
    )
    assert Run("build", SPEC, "--force", cwd=built).status == 0
    text = (built / SPEC).read_text()
    for old, new in {"hunter1": "hunter2", "yMQ": "yMg", "hello": "bye", "UTC": "GMT"}.items():
        text = text.replace(old, new)
    (built / SPEC).write_text(text)
    shown = Run("diff", SPEC, cwd=built).out
    assert "hunter" not in shown
    assert "aHVudGVy" not in shown
    for text in ("UTC -> GMT", "+bye", "chpasswd (all): (not shown)", "/srv/a (all): (not shown)"):
        assert text in shown
    assert "/srv/b (all): (not shown)" in shown


def test_a_change_of_the_secrets_setting(built):
    """Changing secrets from embed to split removes the key from user-data without showing it."""
    append(built, "secrets: split\n")
    effects = diff_effects(built)
    assert ("icc-etcd-1", "/etc/etcd/kubernetes-key.pem") in effects
    assert ("icc-etcd-1", "/etc/systemd/system/imagegen-keys.path") in effects


@pytest.mark.sampled(1)
@pytest.mark.parametrize("secrets", ["split", "external"])
def test_the_secrets_flag_of_a_build_is_repeated(tmp_path, secrets):
    """The `--secrets` flag of a build need not be repeated."""
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    assert Run("build", SPEC, "--secrets", secrets, cwd=tmp_path).status == 0
    assert diff_effects(tmp_path) == {}


def test_a_cluster_that_was_never_built(tmp_path):
    """Without an earlier build the command fails and creates no files."""
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    run = Run("diff", SPEC, cwd=tmp_path)
    assert run.status == 1
    assert "pki/icc-etcd: " in run.err
    assert sorted(path.name for path in tmp_path.iterdir()) == [SPEC]


@pytest.mark.slow
@pytest.mark.parametrize("deleted", ["out", "out/icc-etcd/members"])
def test_deleted_seeds_do_not_change_the_result(built, deleted):
    shutil.rmtree(built / deleted)
    assert diff_effects(built) == {}
    append(built, "etcd: {quota: 4GiB}\n")
    assert set(diff_effects(built).values()) == {"restart"}
    assert "ETCD_QUOTA_BACKEND_BYTES (all): none -> 4294967296" in Run("diff", SPEC, cwd=built).out


def test_without_any_record_of_the_last_build_the_changes_are_not_known(built):
    (built / "pki/icc-etcd/build.json").unlink()
    run = Run("diff", SPEC, "elsewhere", cwd=built)
    assert run.status == 1
    assert "elsewhere/icc-etcd: " in run.err
    shutil.rmtree(built / "out/icc-etcd/members")
    assert set(diff_effects(built).values()) == {"unknown"}


@pytest.mark.slow
def test_a_damaged_document_is_listed_as_a_file_to_write(built):
    (built / "out/icc-etcd/members/icc-etcd-1/user-data").write_text("a: [")
    assert diff_effects(built) == {}
    assert diff_files(built)["changed"] == ["members/icc-etcd-1/user-data"]


# --- files ----------------------------------------------------------------------------


def diff_files(built: Path) -> dict[str, list[str]]:
    """Return the files that a build would add, change and remove."""
    run = Run("diff", SPEC, "--json", cwd=built)
    assert run.status == 0, run.err
    files: dict[str, list[str]] = json.loads(run.out)["files"]
    assert not files.pop("modes", None)
    return files


@pytest.mark.slow
def test_adding_and_removing_a_client(built):
    """Only the client's files and the manifest change. A removed client must be revoked."""
    append(built, "clients: [{name: backup}]\n")
    assert diff_files(built) == {
        "added": ["client/backup-key.pem", "client/backup.pem"],
        "changed": ["manifest.json"],
        "removed": [],
    }
    assert diff_effects(built)["", "client/backup.pem"] == "caller"
    assert Run("build", SPEC, "--force", cwd=built).status == 0
    assert diff_files(built) == {"added": [], "changed": [], "removed": []}
    edit(built / SPEC, "clients: [{name: backup}]\n", "")
    assert diff_files(built) == {
        "added": [],
        "changed": ["manifest.json"],
        "removed": ["client/backup-key.pem", "client/backup.pem"],
    }
    assert diff_effects(built)["", "client/backup.pem"] == "let-in"
    shown = Run("diff", SPEC, cwd=built).out
    assert "imagegen certs revoke icc-etcd.yaml --client NAME" in shown
    assert "removed: client/backup-key.pem" in shown
    (built / "out/icc-etcd/client/mine.pem").write_text("added by the user")
    # The note is repeated until the certificate is revoked. Only the last build shows a removal.
    for is_removal in (True, False):
        run = Run("build", SPEC, "--force", cwd=built)
        assert run.status == 0, run.err
        assert "note: client backup: " in run.err
        assert ("imagegen certs revoke icc-etcd.yaml --client backup" in run.err) is is_removal
        assert "add `{name: backup}` to `clients`" in run.err
    remaining = {path.name for path in (built / "out/icc-etcd/client").iterdir()}
    assert remaining == {"ca.pem", "client.pem", "client-key.pem", "etcdctl.env", "mine.pem"}
    assert Run("certs", "revoke", SPEC, "--client", "backup", cwd=built).status == 0
    assert "client backup" not in Run("build", SPEC, "--force", cwd=built).err


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags",
    [
        ("--target", "libvirt"),
        ("--target", "ec2", "--target", "nocloud-iso"),
        ("--target", "ec2", "--target", "nocloud-iso", "--secrets", "split"),
        ("--target", "generic", "--encoding", "gzip+base64", "--secrets", "external"),
        ("--target", "vsphere", "--secrets", "split"),
        ("--target", "terraform", "--target", "proxmox"),
    ],
    ids=" ".join,
)
def test_flags_of_the_last_build_need_not_be_repeated(tmp_path, flags):
    """Output for every target is compared, with the options that it was built with."""
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    assert Run("build", SPEC, *flags, cwd=tmp_path).status == 0
    assert diff_files(tmp_path) == {"added": [], "changed": [], "removed": []}
    append(tmp_path, "etcd: {quota: 4GiB}\n")
    built = json.loads((tmp_path / "out/icc-etcd/manifest.json").read_text())
    changed = diff_files(tmp_path)["changed"]
    Run("build", SPEC, *flags, "--force", cwd=tmp_path)
    after = json.loads((tmp_path / "out/icc-etcd/manifest.json").read_text())
    assert changed == ["manifest.json", *sorted(compare_manifests(built, after))]


def compare_manifests(old: dict[str, Any], new: dict[str, Any]) -> set[str]:
    previous = {name: facts for member in old["members"] for name, facts in member["files"].items()}
    return {
        name
        for member in new["members"]
        for name, facts in member["files"].items()
        if facts != previous.get(name)
    }


def test_the_seed_url_of_a_build_is_repeated(tmp_path):
    (tmp_path / SPEC).write_text((EXAMPLES / "smallest.yaml").read_text())
    url = "https://seeds.example.org/etcd"
    build = ("build", SPEC, "--target", "nocloud-dir", "--seed-url", url)
    assert Run(*build, cwd=tmp_path).status == 0
    run = Run("diff", SPEC, "--exit-code", cwd=tmp_path)
    assert (run.status, "change nothing" in run.out) == (0, True)


@pytest.mark.slow
def test_the_exit_code_option(built):
    """With --exit-code: 0 for no changes, 2 for changes, 1 for errors."""
    assert Run("diff", SPEC, "--exit-code", cwd=built).status == 0
    (built / "out/icc-etcd/members/icc-etcd-1/seed.iso").write_text("not what was built")
    for flags in ((), ("--json",)):
        assert Run("diff", SPEC, *flags, cwd=built).status == 0
        assert Run("diff", SPEC, "--exit-code", *flags, cwd=built).status == 2
    assert diff_files(built)["changed"] == ["members/icc-etcd-1/seed.iso"]
    append(built, "nonsense: 1\n")
    assert Run("diff", SPEC, "--exit-code", cwd=built).status == 1


def test_a_change_to_a_release_needs_an_upgrade_and_not_a_new_generation(built):
    append(built, install_section("3.6.17"))
    effects = diff_effects(built)
    assert effects["icc-etcd-1", guest.INSTALL_SCRIPT] == "upgrade"
    assert "ignored" not in effects.values()
