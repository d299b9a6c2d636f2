"""Only new seeds need the files of `extra_user_data`."""

import pytest

from imagegen.documents import guest
from tests.harness.simulation.operator import APPLY, BUILD, DIFF, RENEW, REVOKE, SSH, refuse
from tests.helpers.command import append, tree

FAULTS = {
    "missing": None,
    "not YAML": "runcmd: [",
    "conflict": "write_files: [{path: /etc/default/etcd, content: x}]",
}


@pytest.fixture
def site(simulated):
    append(simulated.path, "extra_user_data: [base.yaml]\n")
    return simulated


@pytest.mark.sampled(1)
@pytest.mark.parametrize("fault", FAULTS)
def test_a_faulty_base_stops_only_commands_that_need_it(site, fault):
    if FAULTS[fault]:
        (site.folder / "base.yaml").write_text(FAULTS[fault])
    site.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    site.imagegen("certs", "list")
    for command in (DIFF, RENEW, REVOKE, APPLY):
        assert "base.yaml" in site.imagegen(*command)
    site.power_off("c")
    for command in ("build --force", "check", "render --preview", "member replace cluster.yaml c"):
        assert "base.yaml" in refuse(site, *command.split())


def test_a_restore_works_without_the_base_and_writes_no_seed(site):
    seeds = tree(site.output / "members")
    site.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    site.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", *SSH)
    assert tree(site.output / "members") == seeds
    (site.folder / "base.yaml").write_text("packages: [jq]")
    site.imagegen(*BUILD)
    site.imagegen(*DIFF)


def test_apply_keeps_a_file_that_the_missing_base_may_have_written(site):
    (file := site["a"].server.locate(guest.NEEDRESTART)).write_text("# the site's own\n")
    site.imagegen(*APPLY, *SSH)
    assert file.read_text() == "# the site's own\n"


@pytest.mark.parametrize("text", ["", "\n", "#cloud-config\n", "#!/bin/sh\n"])
def test_an_empty_file_gets_a_warning(site, text):
    (site.folder / "base.yaml").write_text(text)
    assert "base.yaml is empty" in site.imagegen("check", "--strict", status=1)
