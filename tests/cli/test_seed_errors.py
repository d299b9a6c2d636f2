"""A check that is newer than a spec stops new seeds, but not the care of a running cluster."""

import shutil
from pathlib import Path

import pytest

import imagegen
from imagegen.base.problems import Severity
from imagegen.client.client import SystemClock, create_caller
from imagegen.operations.member.change import MemberRequest
from tests.conftest import NOW
from tests.helpers.command import Run, spec_of, tree
from tests.helpers.database import make_snapshot
from tests.real_etcd.brought import CLIENT, SERVER, BroughtCa

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
ROUTE = "network: {prefix: 24, routes: [{to: %s, via: 10.0.0.254}]}"
#: Settings that earlier releases accepted, a word of the message, and whether they block seeds.
ACCEPTED_BEFORE = {
    "default route": (ROUTE % "0.0.0.0", "not a default route", True),
    "group": (
        f"users: [{{name: o, groups: [debian], ssh_authorized_keys: [{KEY}]}}]",
        "useradd",
        True,
    ),
    "user name": (
        "distribution: debian-12\nextra_user_data: {users: [default, {name: a b}]}",
        "rejects the name",
        True,
    ),
    "disk": (
        "data_disk: {device: /dev/vdb}\n"
        "extra_user_data: {fs_setup: [{device: /dev/vdb, filesystem: ext4, overwrite: true}]}",
        "formats etcd's disk",
        True,
    ),
    "hidden directory": ("renewal: {url: 'file:///home/share'}", "cannot access /home", True),
    "client with all rights": (
        "clients: [{name: a, common_name: root, grants: [{prefix: /a, access: read}]}]\n"
        "authentication: true\ninstall: {mode: preinstalled}",
        "would have full access",
        True,
    ),
    "network route": (ROUTE % "10.1.0.0", "prefix length", False),
    "command": ("extra_user_data: {runcmd: [echo it's ready]}", "sh cannot parse", False),
    "mode": ("extra_user_data: {write_files: [{path: /a, permissions: 755}]}", "octal", False),
}
BLOCKING = [name for name, (*_, blocks) in ACCEPTED_BEFORE.items() if blocks]


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("built")
    (folder / "c.yaml").write_text(spec_of("c"))
    options = imagegen.Options(now=NOW, output=folder / "out", pki=folder / "pki")
    imagegen.build_cluster(imagegen.load_spec(folder / "c.yaml", now=NOW), options)
    return folder


def copy_with(built: Path, folder: Path, name: str) -> str:
    """Copy the cluster, add a setting to its spec, and return a word of the message about it."""
    shutil.copytree(built, folder, symlinks=True, dirs_exist_ok=True)
    setting, word, _ = ACCEPTED_BEFORE[name]
    (folder / "c.yaml").write_text(f"{spec_of('c')}{setting}\n")
    return word


@pytest.mark.sampled(2)
@pytest.mark.parametrize("name", ACCEPTED_BEFORE)
def test_the_python_api_warns_and_continues(name: str, built: Path, tmp_path: Path) -> None:
    word = copy_with(built, tmp_path, name)
    loaded = imagegen.load_spec(tmp_path / "c.yaml", now=NOW)
    options = imagegen.Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    plan = imagegen.plan_renewal(loaded, options, imagegen.RenewalRequest())
    assert [p.severity for p in plan.problems if word in p.what] == [Severity.WARNING]
    problems = imagegen.check_path(tmp_path / "c.yaml", now=NOW)
    expected = Severity.ERROR if name in BLOCKING else Severity.WARNING
    assert {p.severity for p in problems if word in p.what} == {expected}


@pytest.mark.parametrize("name", BLOCKING)
def test_a_build_is_refused_and_changes_nothing(name: str, built: Path, tmp_path: Path) -> None:
    word = copy_with(built, tmp_path, name)
    before = tree(tmp_path)
    loaded = imagegen.load_spec(tmp_path / "c.yaml", now=NOW)
    options = imagegen.Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki", force=True)
    for create in (imagegen.build_cluster, imagegen.prepare):
        with pytest.raises(imagegen.ImagegenError, match=f"error: .*{word}"):
            create(loaded, options)
    assert tree(tmp_path) == before


def test_the_seed_that_replaces_a_member_is_built(built: Path, tmp_path: Path) -> None:
    word = copy_with(built, tmp_path, "group")
    loaded = imagegen.load_spec(tmp_path / "c.yaml", now=NOW)
    options = imagegen.Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki", force=True)
    result = imagegen.build_cluster(
        loaded, MemberRequest("replace", loaded, options, "c-1", create_caller).seed_options
    )
    assert any(word in problem.what for problem in result.warnings)


@pytest.mark.slow
@pytest.mark.parametrize("name", BLOCKING)
def test_commands_for_a_running_cluster_warn_once(name, built, tmp_path, monkeypatch) -> None:
    word = copy_with(built, tmp_path, name)
    pauses: list[float] = []
    monkeypatch.setattr(SystemClock, "sleep", lambda _, seconds: pauses.append(seconds))
    monkeypatch.setattr(SystemClock, "now", lambda _: sum(pauses))
    # The members do not run, so two of the commands get only as far as asking them.
    for *command, sign in (
        ("certs", "renew", "c.yaml", "--now", NOW.isoformat(), ""),
        ("status", "c.yaml", "c-1"),
        ("snapshot", "save", "c.yaml", "c.db", "c-1"),
    ):
        run = Run(*command, cwd=tmp_path)
        [line] = (line for line in run.err.splitlines() if word in line)
        assert line.startswith("warning: ")
        assert sign in run.out + run.err if sign else run.status == 0, run.err


def test_commands_that_write_seeds_refuse(built: Path, tmp_path: Path) -> None:
    word = copy_with(built, tmp_path, "default route")
    for command in (("build", "c.yaml", "--force"), ("render", "c.yaml", "--member", "c-1")):
        run = Run(*command, "--now", NOW.isoformat(), cwd=tmp_path)
        assert run.status == 1
        assert any(line.startswith("error") and word in line for line in run.err.splitlines())
        assert "#cloud-config" not in run.out


@pytest.mark.parametrize(
    ("setting", "word"),
    [
        (f"ssh_authorized_keys: ['no-such-option {KEY}']", "cannot log in"),
        (f"ssh_authorized_keys: ['restrict {KEY}', '{KEY}']", "repeats a key"),
        (
            "authentication: true\ninstall: {mode: preinstalled}\n"
            "clients: [{name: a, common_name: app, access: root}]\n"
            "pki: {layout: lab, imports: {ca: {certificate: ca.pem, key: ca-key.pem},"
            " members: {a: {server: {certificate: a.pem, key: a-key.pem}}}}}",
            "has the name of client a",
        ),
    ],
    ids=["ssh-key", "repeated-key", "user-name"],
)
def test_some_errors_stop_only_a_new_empty_cluster(setting, word, tmp_path):
    names = {"names": ["a"], "addresses": ["192.0.2.11", "127.0.0.1"], "common_name": "app"}
    BroughtCa(tmp_path).issue("a", usages=(SERVER, CLIENT), **names)
    spec = f"cluster: c\nmembers: [{{name: a, address: 192.0.2.11}}]\n{setting}\n"
    (tmp_path / "cluster.yaml").write_text(spec)
    (tmp_path / "saved.db").write_bytes(make_snapshot("/a"))
    for command, status in (
        ("check", 1),
        ("build", 1),
        ("build --new-cluster --from-snapshot saved.db", 0),
        ("build --force --new-cluster", 1),
    ):
        run = Run(*command.split(), cwd=tmp_path)
        assert (run.status, word in run.err) == (status, True), f"{command}: {run.err}"
