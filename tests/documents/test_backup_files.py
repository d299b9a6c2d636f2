"""Test imagegen.documents.backup_files: the files with which members back up etcd."""

import json
import re
import shlex
from pathlib import Path

import pytest

from imagegen.base.problems import ProblemsError
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.backup_files import compose_sftp_command, render_timer
from imagegen.documents.contents import Sources
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from imagegen.session.load import load_spec
from tests.conftest import NOW, make_cluster
from tests.documents.rendered import files_in
from tests.helpers.command import Run, spec_of

SPEC = """\
cluster: c
members: [{name: a, address: 10.0.0.1}, {name: b, address: 10.0.0.2}]
clients: [{name: saver}]
backup: {repository: "s3:https://s3.example.org/b", password_file: password, client: saver}
"""
SFTP = """\
cluster: c
members: [{name: a, address: 10.0.0.1}]
backup:
  repository: REPOSITORY
  password_file: password
  ssh_key_file: key
  ssh_host_key: ssh-ed25519 AAAAC3Nz
"""


def _load(folder: Path, spec: str) -> Cluster:
    (folder / "password").write_text("correct horse\n")
    (folder / "cluster.yaml").write_text(spec)
    loaded = load_spec(folder / "cluster.yaml", now=NOW)
    identity = make_cluster(spec).identity
    return Cluster(spec=loaded.spec, identity=identity, backup_secrets=loaded.backup_secrets)


@pytest.mark.parametrize("secrets", ["embed", "split", "external"])
def test_secrets_travel_like_private_keys(tmp_path: Path, secrets: str) -> None:
    cluster = _load(tmp_path, SPEC)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    node = render_node(cluster, cluster.members[0], pki, Templates(), secrets=secrets)
    files = files_in(node.user_data)
    private = {guest.BACKUP_PASSWORD: "correct horse\n", guest.BACKUP_KEY: None}
    for path, content in private.items():
        name = Path(path).name
        if secrets == "embed":
            assert files[path]["permissions"] == "0600"
            assert content in (None, files[path]["content"])
        else:
            assert path not in files
            assert content in (None, node.keys[name])
    assert ("correct horse" in node.user_data) == (secrets == "embed")
    assert "restic" in json.loads(files[guest.CONFIG]["content"])["install"]["packages"]


def test_only_one_member_creates_the_repository(tmp_path: Path) -> None:
    cluster = _load(tmp_path, SPEC)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    configs = [
        json.loads(files_in(node.user_data)[guest.BACKUP_CONFIG]["content"])
        for node in (render_node(cluster, m, pki, Templates()) for m in cluster.members)
    ]
    assert [config["creates_repository"] for config in configs] == [True, False]


@pytest.mark.parametrize(
    ("repository", "login", "port"),
    [
        ("sftp:me@host:/backups", "me@host", None),
        ("sftp:host:relative", "host", None),
        ("sftp://me@host:2222//backups", "me@host", "2222"),
        ("sftp://me@[2001:db8::1]:2222//backups", "me@2001:db8::1", "2222"),
    ],
)
def test_ssh_gets_the_key_and_the_address(repository: str, login: str, port: str | None) -> None:
    plan = make_cluster(SFTP.replace("REPOSITORY", f'"{repository}"')).spec.backup
    assert plan
    words = shlex.split(compose_sftp_command(plan, "/a key"))
    assert words[:3] == ["ssh", "-i", "/a key"]
    assert words[-3:] == [login, "-s", "sftp"]
    assert (f"Port={port}" in words) == (port is not None)


@pytest.mark.parametrize(
    ("old", "new", "where"),
    [
        ("client: saver", "client: other", "backup.client"),
        ("s3:https://s3", "rest:https://me:secret@host/", "backup.repository"),
        ("s3:https://s3", "sftp:host:", "backup"),
        ("s3:https://s3", "sftp://host:path", "backup.repository"),
        ("cluster: c", "cluster: c\ndistribution: ubuntu-22.04", "backup"),
        ("s3:https://s3", "a/relative/path", "backup.repository"),
        ("s3:https://s3", "local:relative", "backup.repository"),
    ],
)
def test_mistakes_are_explained(tmp_path: Path, old: str, new: str, where: str) -> None:
    with pytest.raises(ProblemsError) as caught:
        _load(tmp_path, SPEC.replace(old, new))
    assert any(problem.what.startswith(f"{where}: ") for problem in caught.value.problems)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("secrets", ["embed", "split", "external"])
def test_the_build_output_is_valid(tmp_path: Path, secrets: str) -> None:
    _load(tmp_path, SPEC)
    run = Run("build", "cluster.yaml", "--secrets", secrets, cwd=tmp_path)
    assert run.status == 0, run.err
    assert ("backup-* files go in /etc/imagegen" in run.out) == (secrets == "external")
    assert Run("check", "out", cwd=tmp_path).status == 0


@pytest.mark.parametrize(("every", "minutes"), [("10m", 5), ("50m", 25), ("6h", 30)])
def test_the_timer_runs_at_least_twice_in_an_interval(every, minutes):
    backup = f"backup: {{repository: /mnt/backup, password_file: p, every: {every}}}"
    cluster = make_cluster(spec_of("c") + backup)
    sources = Sources(cluster=cluster, member=cluster.members[0], templates=Templates(), pki=None)
    assert f"OnCalendar=*:0/{minutes}\n" in render_timer(sources)


def test_a_new_cluster_is_told_to_create_its_password(tmp_path: Path) -> None:
    (tmp_path / "cluster.yaml").write_text(SPEC)
    run = Run("build", cwd=tmp_path)
    assert (run.status, "openssl rand" in run.err) == (1, True)


@pytest.mark.parametrize(
    ("settings", "counts"),
    [
        ("every: 15m, keep: {daily: 2}", ["96"]),
        ("every: 1h, keep: {daily: 2}", []),
        ("every: 15m", []),
    ],
)
def test_apply_notes_how_many_frequent_backups_stay(tmp_path, settings, counts):
    _load(tmp_path, SPEC.replace("client: saver", settings))
    assert Run("build", "cluster.yaml", cwd=tmp_path).status == 0
    run = Run("apply", "cluster.yaml", cwd=tmp_path)
    assert run.status == 0, run.err
    assert re.findall(r"note: backup.keep: .* about (\d+)", run.err) == counts
