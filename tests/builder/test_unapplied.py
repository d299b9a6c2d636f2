"""Which settings a running member is said to lack."""

import pytest

from imagegen.builder.changes import compare_settings
from imagegen.builder.unapplied import (
    list_unapplied,
    note_unapplied,
    note_unchangeable,
    warn_of_moved_endpoints,
)
from imagegen.documents import guest
from imagegen.session.seed_summary import summarize_seed
from imagegen.store.received import Item, Received


@pytest.mark.parametrize(
    ("wanted", "built", "present"), [("4", "1", ["3"]), ("4", "4", []), ("5", "1", ["4"])]
)
def test_a_script_counts_as_run_once_a_build_has_its_value(wanted, built, present):
    settings = {"ETCD_A": Item(value="4", others=("1", "2", "3"))}
    received = Received(name="a", programs=Item(), settings=settings)
    file = {"path": guest.ETCD_DEFAULTS, "content": f"ETCD_A={built}"}
    seed = summarize_seed({}, "", {"write_files": [file]})
    changes = list_unapplied(received, {"ETCD_NAME": "a", "ETCD_A": wanted}, seed)
    assert [change.before for change in changes] == present


@pytest.mark.parametrize(
    ("report", "members"),
    [(note_unapplied, "a, b"), (warn_of_moved_endpoints, "b"), (note_unchangeable, "c")],
)
def test_each_report_names_only_its_members(report, members):
    settings = {"a": "ETCD_LOG_LEVEL", "b": "ETCD_ADVERTISE_CLIENT_URLS", "c": "ETCD_DATA_DIR"}
    changes = [c for name in settings for c in compare_settings(name, {}, {settings[name]: "1"})]
    assert [problem.where for problem in report(changes)] == [members]
