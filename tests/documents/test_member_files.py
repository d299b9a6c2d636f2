"""Test imagegen.documents.member_files: seeds, scripts, `diff` and `check` use one list."""

import pytest
import yaml

from imagegen.builder.changes import ChangeEffect, compare_member
from imagegen.documents import guest, member_files
from imagegen.documents.contents import Sources
from imagegen.documents.member_files import MemberFile, Requires, list_member_files
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.path_conflicts import find_path_conflicts, list_guest_paths
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from imagegen.rollout.member_update import MemberUpdate
from imagegen.session.seed_summary import summarize_seed
from imagegen.store.last_build import BuiltMember, Choices, LastBuild, SeedSummary
from tests.conftest import NOW, make_cluster
from tests.documents.rendered import files_in

SPEC = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\n"
RENEWAL = "renewal: {}\n"
TIMER = "/etc/systemd/system/imagegen-example.timer"
#: Alerts would fire if it stayed and became old.
METRICS = f"{guest.METRICS}/imagegen_renewal.prom"


@pytest.fixture
def _example_timer(monkeypatch):
    """Replace the files of the section `renewal` with one new entry."""
    timer = MemberFile(
        path=TIMER,
        description="an example",
        render=lambda sources: f"[Timer]\nUnit={sources.member.name}.service\n",
        requires=Requires.RELOAD,
        section="renewal",
    )
    monkeypatch.setattr(member_files, "_list_renewal_files", lambda: [timer])


def collect(spec: str) -> Sources:
    cluster = make_cluster(spec)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    return Sources(cluster=cluster, member=cluster.members[0], pki=pki, templates=Templates())


def render(spec: str):
    sources = collect(spec)
    return render_node(sources.cluster, sources.member, sources.pki, sources.templates)


@pytest.mark.usefixtures("_example_timer")
def test_a_seed_has_the_files_of_the_spec():
    user_data = render(SPEC + RENEWAL).user_data
    files = files_in(user_data)
    assert files[TIMER]["content"] == "[Timer]\nUnit=a.service\n"
    assert TIMER in files[guest.SEED_SCRIPT]["content"]
    command = yaml.safe_load(user_data)["runcmd"][-1].split()
    assert (command[:2], command[-1]) == (["systemctl", "enable"], "imagegen-example.timer")
    assert TIMER not in files_in(render(SPEC).user_data)


@pytest.mark.usefixtures("_example_timer")
@pytest.mark.parametrize("section", ["", RENEWAL])
def test_running_members_lose_timers_that_the_spec_no_longer_has(section):
    update = MemberUpdate(purpose="test", sources=collect(SPEC + section), has_timers=True)
    files = update.render_files()
    obsolete = set(update.list_obsolete_paths(files))
    assert [file.path for file in files] == [
        guest.UNINSTALL_SCRIPT,
        guest.NEEDRESTART,
        guest.CRL_DROPIN,
        *([TIMER] if section else []),
        guest.PROGRAM,
        *guest.SEED_FILES,
    ]
    assert obsolete & {TIMER, METRICS} == (set() if section else {TIMER, METRICS})


def summarize(documents: NodeDocuments) -> SeedSummary:
    meta_data, user_data = map(yaml.safe_load, (documents.meta_data, documents.user_data))
    return summarize_seed(meta_data, documents.network_config, user_data)


@pytest.mark.usefixtures("_example_timer")
def test_diff_reports_what_a_change_requires():
    last = LastBuild(members={"a": BuiltMember(choices=Choices(), seed=summarize(render(SPEC)))})
    new = render(f"{SPEC}{RENEWAL}hosts: [{{address: 10.0.0.9, names: [b]}}]\n")
    effects = {c.what: c.effect for c in compare_member(new.cluster, "a", last, summarize(new))}
    assert effects[TIMER] is ChangeEffect.APPLY
    assert effects[guest.HOSTS] is ChangeEffect.IGNORED
    assert effects["/etc/etcd/ca.pem"] is ChangeEffect.RESTART
    assert effects["/etc/etcd/server.pem"] is ChangeEffect.HANDSHAKE


@pytest.mark.usefixtures("_example_timer")
@pytest.mark.parametrize("section", ["", RENEWAL])
def test_a_conflict_with_an_own_file_is_found(section):
    own = f"extra_user_data: {{write_files: [{{path: {TIMER}, content: x}}]}}\n"
    problems = list(find_path_conflicts(list_guest_paths(make_cluster(SPEC + own + section))))
    assert len(problems) == bool(section)


def test_a_seed_has_only_the_commands_of_its_spec():
    programs = {guest.PROGRAM, guest.BACKUP_PROGRAM, guest.RENEWAL_PROGRAM}
    assert files_in(render(SPEC).user_data).keys() & programs == {guest.PROGRAM}
    files = files_in(render(SPEC + RENEWAL).user_data)
    assert files.keys() & programs == {guest.PROGRAM, guest.RENEWAL_PROGRAM}
    assert not any("def run_script(" in file["content"] for file in files.values())


@pytest.mark.parametrize("path", [guest.HOSTNAME, guest.NEEDRESTART])
def test_the_operator_may_write_a_file_that_overrides_the_image(path):
    own = f"extra_user_data: {{write_files: [{{path: {path}, content: own}}]}}\n"
    for text, is_listed in ((SPEC, True), (SPEC + own, False)):
        assert (path in {file.path for file in list_member_files(make_cluster(text))}) is is_listed
