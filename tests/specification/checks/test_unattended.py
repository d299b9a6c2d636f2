"""Settings of renewal and authentication that would fail without a sign."""

import pytest
import yaml

from imagegen.specification.read import parse_spec
from tests.helpers.command import Run, spec_of

GRANTS = "grants: [{prefix: /a/, access: read}]"


def list_seed_errors(settings: str) -> list[str]:
    _, problems = parse_spec(f"{spec_of('c')}{settings}\n", source="c.yaml")
    return [f"{problem.what}; {problem.hint}" for problem in problems if problem.blocks_seeds]


@pytest.mark.parametrize(
    ("path", "is_hidden"),
    [
        *((path, True) for path in ("/home/a/www", "/tmp", "/var/tmp/a", "/root/a", "/dev/shm/a")),
        *((path, True) for path in ("/mnt/../tmp/a", "/%68ome/a", "/run/user/1000/a")),
        *((path, False) for path in ("/mnt/share", "/homes/a", "/srv/tmp")),
    ],
)
def test_the_unit_for_renewal_has_to_see_its_directory(path, is_hidden):
    errors = list_seed_errors(f"renewal: {{url: 'file://{path}'}}")
    assert ["cannot access" in error for error in errors] == [True] * is_hidden


@pytest.mark.parametrize(
    ("clients", "advice"),
    [
        (f"{{name: a, common_name: root, {GRANTS}}}", "another `common_name`"),
        (f"{{name: root, {GRANTS}}}", "another `common_name`"),
        (f"{{name: a, common_name: client, {GRANTS}}}", "another `common_name`"),
        (f"{{name: a, access: root}}, {{name: b, common_name: a, {GRANTS}}}", "the etcd user a"),
        ("{name: a, common_name: root, for: patroni}", "another `common_name`"),
        (f"{{name: a, access: root, {GRANTS}}}", "remove `access: root`"),
        (f"{{name: a, for: kube-apiserver, {GRANTS}}}", "remove `for: kube-apiserver`"),
        (f"{{name: a, common_name: root}}, {{name: b, {GRANTS}}}", None),
    ],
)
def test_permissions_have_to_limit_a_client(clients, advice):
    settings = f"authentication: true\ninstall: {{mode: preinstalled}}\nclients: [{clients}]"
    assert [advice in error for error in list_seed_errors(settings)] == [True] * bool(advice)


@pytest.mark.slow
def test_ubuntu_22_04_gets_backups_that_its_systemd_can_run(tmp_path):
    """The specifier %d came with systemd 251."""
    backup = "backup: {repository: 'rest:https://backup.example.org/', password_file: password}"
    (tmp_path / "password").write_text("a long password of the repository\n")
    spec = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\ndistribution: ubuntu-22.04\n"
    (tmp_path / "c.yaml").write_text(
        f"{spec}install: {{mode: preinstalled}}\netcd: {{version: '3.5'}}\n{backup}\n"
    )
    run = Run("build", "c.yaml", cwd=tmp_path)
    assert run.status == 0, run.err
    assert "restic 0.14" in run.err
    files = yaml.safe_load((tmp_path / "out/c/members/a/user-data").read_text())["write_files"]
    [unit] = (file["content"] for file in files if file["path"].endswith("imagegen-backup.service"))
    assert "/run/credentials/%n/" in unit
    assert "%d/" not in unit
