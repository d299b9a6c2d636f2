"""Plan upgrades and write their scripts."""

import json

import jsonschema
import pytest

from imagegen.base.package_files import load_schema
from imagegen.base.problems import ImagegenError, Severity
from imagegen.cluster.identity import RecordedMember
from imagegen.documents.templates import Templates
from imagegen.etcd.versions import Version
from imagegen.health.cluster_state import ClusterState
from imagegen.operations.upgrade import (
    build_upgrade_config,
    plan_upgrade,
    render_upgrade_script,
    split_upgrade,
)
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.store.record import MemberAdded, MemberRemoved
from tests.conftest import EXAMPLES, NOW
from tests.harness.loopback.cluster import LoopbackCluster
from tests.harness.simulation.operator import refuse
from tests.helpers.command import Run, append
from tests.helpers.guest_root import GuestRoot
from tests.helpers.releases import archive, elf, install_section
from tests.helpers.schemas import forbid_more_fields
from tests.operations.changed_cluster import make_changed_cluster


@pytest.mark.programs
def test_plan_shows_the_whole_upgrade_path(tmp_path):
    """No script is written while there are problems."""
    cluster = LoopbackCluster(tmp_path, etcd="3.4")
    try:
        running = cluster.form()
        cluster.path.write_text(cluster.format_spec(install_section("3.7.3")))
        command = ("upgrade", cluster.path, "--pki", cluster.root, "--output", tmp_path / "out")
        plan = Run(*command, "--json", cwd=tmp_path)
        report = json.loads(plan.out)
        assert set(report["running"].values()) == {"3.4.23"}
        assert [hop["release"][:3] for hop in report["way"]] == ["3.5", "3.6", "3.7"]
        [first] = report["first"]
        assert report["way"][0]["release"] in first["what"]
        for hop in report["way"][:-1]:
            assert f"--via etcd-v{hop['release']}-linux-amd64.tar.gz" in first["hint"]
        jsonschema.validate(report, forbid_more_fields(load_schema("operations/upgrade")))
        assert (plan.status, report["order"][-1]) == (1, report["leader"])
        assert first["what"] in plan.err

        cluster.path.write_text(cluster.format_spec(install_section("3.5.35")))
        lost = next(name for name in report["order"] if name != report["leader"])
        cluster.loopback.end(running[lost])
        plan = Run(*command, cwd=tmp_path)
        assert plan.status == 1
        assert f"error: {lost}: " in plan.err
        assert not (tmp_path / "out").exists()
    finally:
        cluster.close()


@pytest.mark.programs
def test_warning_about_a_release_without_fixes(tmp_path):
    """The warning names the release that has the fixes."""
    cluster = LoopbackCluster(tmp_path, etcd="3.5")
    try:
        cluster.form()
        for version, words in {
            "3.5.29": ["3.5.37"],
            "3.5.37": [],
        }.items():
            cluster.path.write_text(cluster.format_spec(install_section(version)))
            loaded = load_spec(cluster.path, now=NOW)
            options = Options(now=NOW, pki=cluster.root, output=tmp_path / "out")
            plan = plan_upgrade(loaded, options)
            warnings = [problem for problem in plan.warnings if problem not in loaded.warnings]
            assert [problem.severity for problem in warnings] == [Severity.WARNING] * len(words)
            assert all(w in problem.what for w, problem in zip(words, warnings, strict=True))
    finally:
        cluster.close()


def test_releases_in_between(tmp_path):
    """Install them in order, whatever the spec's install.mode is."""
    spec = tmp_path / "cluster.yaml"
    text = (EXAMPLES / "smallest.yaml").read_text()
    spec.write_text(f"{text}\n{install_section('3.7.4')}etcd: {{version: 3.7.4}}\n")
    loaded = load_spec(spec, now=NOW)
    programs = {"etcd": elf(), "etcdctl": elf()}
    newer, older, target = (
        archive(tmp_path, version, programs) for version in ("3.6.17", "3.5.36", "3.7.4")
    )
    *earlier, last = split_upgrade(loaded, [newer, older])
    assert [str(item.spec.etcd_release) for item in earlier] == ["3.5.36", "3.6.17"]
    assert last is loaded
    with pytest.raises(ImagegenError, match="older"):
        split_upgrade(loaded, [older, target])


@pytest.mark.sampled(1)
@pytest.mark.parametrize("word", ["Back", "--help", "back now"])
def test_script_rejects_unknown_arguments(word, tmp_path):
    cluster = make_changed_cluster()
    script = render_upgrade_script(cluster, cluster.members[0], Templates(None))
    done = GuestRoot(tmp_path).run(script.data.decode(), *word.split())
    assert (done.returncode, done.stdout, done.stderr) == (2, "", "usage: sh apply.sh [back]\n")


def test_script_checks_the_current_members():
    """Its member started with a, b and c. Since then b has left, c has moved and d has joined."""
    listed = {"c": "https://192.0.2.23:2380", "d": "https://192.0.2.14:2380"}
    events = [
        MemberAdded(
            at=NOW,
            name=name,
            members=(RecordedMember(name=name, peer_url=url, member_id=number),),
        )
        for number, (name, url) in enumerate(listed.items(), start=1)
    ]
    spec = (
        "cluster: life\nmembers: [{name: a, address: 192.0.2.11}, {name: c, address: 192.0.2.23}, "
        "{name: d, address: 192.0.2.14}]\n"
    )
    cluster = make_changed_cluster(MemberRemoved(at=NOW, name="b"), *events, spec=spec)
    config = build_upgrade_config(cluster, cluster.members[0], Templates(None))
    assert config["others"] == [
        {"name": name, "member_id": f"{number}", "peer_url": url}
        for number, (name, url) in enumerate(listed.items(), start=1)
    ]


@pytest.mark.parametrize(
    ("install", "down", "reason"),
    [
        (install_section("3.5.36"), "b", "b: does not answer"),
        (install_section("3.5.36"), "abc", "a: does not answer"),
        (install_section("3.7.3"), "", "you must first upgrade to"),
        (install_section("3.4.44"), "", "the cluster version is already 3.5"),
        ("install: {mode: preinstalled}\n", "", "cannot install a different etcd"),
    ],
    ids=["unhealthy", "down", "two minors", "older", "preinstalled"],
)
def test_no_script_is_written_for_an_unsafe_upgrade(simulated, install, down, reason):
    simulated.write_spec(simulated.path.read_text() + install)
    for name in down:
        simulated.stop(name)
    assert reason in simulated.imagegen("upgrade", "cluster.yaml", status=1)
    assert not (simulated.output / "upgrade").exists()


def test_the_next_minor_waits_until_the_members_have_agreed_on_theirs(simulated):
    simulated.write_spec(simulated.path.read_text() + install_section("3.6.16"))
    simulated.etcd.version = "3.4.0"
    assert "version is still 3.4" in simulated.imagegen("upgrade", "cluster.yaml", status=1)


def test_a_downgrade_in_progress_allows_only_its_target(simulated, monkeypatch):
    monkeypatch.setattr(ClusterState, "downgrade_target", Version(3, 5, 0))
    spec = simulated.path.read_text()
    simulated.write_spec(spec + install_section("3.6.16"))
    assert "being downgraded to 3.5" in simulated.imagegen("upgrade", "cluster.yaml", status=1)
    simulated.write_spec(spec + install_section("3.5.36"))
    simulated.imagegen("upgrade", "cluster.yaml")


@pytest.mark.parametrize(
    ("running", "wanted", "hint"),
    [
        ("3.5.33", "3.4.44", "cannot be downgraded"),
        ("3.6.17", "3.5.36", "downgrade enable 3.5"),
        ("3.7.4", "3.5.36", "to 3.6 first"),
        ("3.5.33", "3.7.4", "--ssh --via etcd-v3.6."),
    ],
)
def test_the_plan_has_the_next_step_to_another_minor(simulated, running, wanted, hint):
    for server in simulated.etcd.servers:
        server.version = simulated.etcd.version = running
    append(simulated.path, install_section(wanted))
    plan = plan_upgrade(simulated.loaded, simulated.options, who=simulated.who).to_json()
    [first] = plan["first"]
    assert hint in first["hint"]
    assert f"etcd-v{wanted}" not in first["hint"]
    assert (plan["leader"], plan["order"]) == ("a", ["b", "c", "a"])


@pytest.mark.parametrize(("wanted", "updates"), [("3.5.36", 0), ("3.6.17", 3)])
def test_the_member_list_is_written_again_only_before_3_6(simulated, wanted, updates):
    append(simulated.path, install_section(wanted))
    simulated.etcd.on_call = (calls := []).append
    simulated.imagegen("upgrade")
    assert calls.count("after update") == updates


def test_script_gets_its_configuration_from_the_launcher(tmp_path):
    cluster = make_changed_cluster()
    script = render_upgrade_script(cluster, cluster.members[0], Templates(None))
    done = GuestRoot(tmp_path).run(script.data.decode())
    assert done.returncode == 1
    assert done.stderr.startswith("imagegen: a: ")  # it refuses this user or this machine


@pytest.mark.parametrize("option", ["--dry-run", "--yes"])
def test_a_missing_bundle_is_refused_before_any_change(simulated, option):
    file = f"{{file: etcd-v3.6.18-linux-amd64.tar.gz, sha256: {'a' * 64}}}"
    append(simulated.path, f"install: {{mode: bundle, bundle: [{file}]}}\n")
    assert "error: install.bundle[0]" in refuse(simulated, "upgrade", "--ssh", option)
