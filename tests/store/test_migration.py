"""Stores of released versions take over what their output knows, at the first change."""

import json
import re
import shutil
from typing import Any

import pytest

from imagegen.store.record import ProgramsApplied
from imagegen.store.state_files import list_state_files
from imagegen.store.store import Store
from tests.fixtures.older import NOW, VERSIONS_WITHOUT_RECORDS, Older, put_in_place
from tests.helpers.command import Run, edit, spec_of

every_version = pytest.mark.parametrize("version", VERSIONS_WITHOUT_RECORDS)


def run(older: Older, *arguments: str) -> str:
    done = Run(*arguments, "cluster.yaml", "--now", NOW, cwd=older.folder)
    assert done.status == 0, done.err
    return done.out + done.err


def read_script(older: Older) -> dict[str, Any]:
    text = (older.output / "apply/a/apply.sh").read_text()
    return json.loads(text.partition("<<'END'\n")[2].partition("\nEND\n")[0])


@pytest.mark.sampled(1)
@every_version
def test_the_first_change_takes_over_the_options_and_the_settings(version, tmp_path):
    older = put_in_place(version, "lab", tmp_path)
    edit(
        older.output / "members/a/user-data",
        "      ETCD_NAME=",
        "      ETCD_MAX_WALS=7\n      ETCD_NAME=",
    )
    (older.output / "client/patroni").mkdir(exist_ok=True)
    folders = {path.name for path in (older.output / "members/a").iterdir()}
    run(older, "certs", "renew")
    shutil.rmtree(older.output)
    assert "settings are unknown" not in run(older, "apply")
    assert read_script(older)["lines"]["ETCD_MAX_WALS"] == ""
    run(older, "build")
    assert {path.name for path in (older.output / "members/a").iterdir()} == folders
    assert (older.output / "client/patroni/patroni.yaml").exists()


@pytest.mark.sampled(1)
@every_version
def test_without_the_output_the_settings_are_not_known(version, tmp_path):
    older = put_in_place(version, "lab", tmp_path)
    shutil.rmtree(older.output)
    assert "the current settings are unknown" in run(older, "apply")
    assert "ETCD_NAME" in read_script(older)["known_settings"]
    assert not re.search("not known|old values", run(older, "apply"))


def test_the_output_is_taken_over_when_it_is_found_later(tmp_path):
    older = put_in_place("0.3.0", "lab", tmp_path)
    run(older, "certs", "renew", "-o", "elsewhere")
    assert "settings are unknown" not in run(older, "apply")


def test_a_setting_that_was_applied_after_the_last_build_is_removed(tmp_path):
    older = put_in_place("0.3.0", "lab", tmp_path)
    (older.output / "apply").mkdir(exist_ok=True)
    applied = [{"member": "a", "what": "ETCD_MAX_WALS", "before": "", "after": "7"}]
    (older.output / "apply/applied.json").write_text(json.dumps(applied))
    run(older, "apply")
    assert read_script(older)["lines"]["ETCD_MAX_WALS"] == ""


def test_a_member_may_have_any_key_of_an_older_store(tmp_path):
    older = put_in_place("0.3.0", "lab", tmp_path)
    run(older, "certs", "renew", "--new-keys")
    (older.store / "received.json").unlink()  # as if 0.3.0 had renewed them
    run(older, "certs", "renew")
    assert (older.output / "renew/a/member-key.pem").exists()


def test_an_apply_of_an_earlier_version_still_counts(tmp_path):
    older = put_in_place("0.2.0", "lab", tmp_path)
    store = Store(older.store.parent, older.store.name)
    with store.open_locked() as stored:
        store.record_event(
            ProgramsApplied(at=stored.record.created, name="a", imagegen_version="0.3.0")
        )
    assert "can become root" not in run(older, "build", "--force")


@pytest.mark.parametrize(
    "command", [("diff",), ("apply", "--dry-run"), ("build", "--dry-run", "--force")]
)
def test_reading_takes_over_nothing(tmp_path, command):
    older = put_in_place("0.3.0", "lab", tmp_path)
    run(older, *command)
    assert not list_state_files(older.store)


@pytest.mark.slow
def test_consent_is_taken_over_only_if_a_build_must_have_had_it(tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    exposed = ("--target", "hetzner", "--secrets", "embed", "--allow-secrets-over-network")
    for first, status in ((exposed, 0), (("--secrets", "external"), 1)):
        assert Run("build", "c.yaml", "--force", *first, cwd=tmp_path).status == 0
        assert (
            Run("build", "c.yaml", "--force", "--member", "c-1", *exposed, cwd=tmp_path).status == 0
        )
        (tmp_path / "pki/c/build.json").unlink()
        assert Run("build", "c.yaml", "--force", cwd=tmp_path).status == status
