"""Settings of renewal and authentication that would fail without a sign."""

from __future__ import annotations

import pytest

from imagegen.specification.read import parse_spec
from tests.helpers.command import spec_of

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
