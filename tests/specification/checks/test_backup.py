"""Warnings about a repository that restic reads differently than it was meant."""

import pytest

from tests.specification.specs import PLAIN, list_problems

AWS = "s3.eu-west-1.amazonaws.com"


def list_hints(repository: str) -> list[str]:
    hosts = "hosts: [{address: 10.0.0.9, names: [storage]}]"
    backup = f"backup: {{repository: '{repository}', password_file: p}}"
    problems = list_problems(f"{PLAIN}{hosts}\n{backup}\n")
    return [problem.hint for problem in problems]


@pytest.mark.parametrize(
    ("repository", "ending"),
    [
        ("s3://mybucket/etcd", "/mybucket/etcd"),
        ("s3://mybucket", "/mybucket"),
        ("s3:mybucket/etcd", "/mybucket/etcd"),
        (f"s3:https://mybucket.{AWS}/etcd", f"s3:https://{AWS}/mybucket/etcd"),
        ("s3:my.bucket.s3.amazonaws.com", "s3:https://s3.amazonaws.com/my.bucket"),
        ("s3:https://b.s3-us-west-2.amazonaws.com/e", "//s3-us-west-2.amazonaws.com/b/e"),
        ("s3:https://b.fra1.digitaloceanspaces.com/e", "//fra1.digitaloceanspaces.com/b/e"),
        ("s3:https://s3.example.org/", "s3:https://HOST/BUCKET"),
        ("gs://mybucket/etcd", "gs:BUCKET:/PATH"),
    ],
)
def test_a_bucket_in_the_notation_of_other_tools_gets_restic_s_form(repository, ending):
    [hint] = list_hints(repository)
    assert hint.endswith(ending)


@pytest.mark.parametrize(
    "repository",
    [
        f"s3:https://{AWS}/mybucket/etcd",
        "s3:s3.amazonaws.com/mybucket",
        "s3://s3.dualstack.us-east-1.amazonaws.com/mybucket",
        "s3:https://bucket.vpce-1a2b.s3.us-east-1.vpce.amazonaws.com/mybucket",
        "s3:https://fra1.digitaloceanspaces.com/mybucket",
        "s3:https://eu.s3.example.org/mybucket",
        "s3:http://minio/mybucket",
        "s3:minio:9000/mybucket",
        "s3:storage/mybucket",
        "gs:mybucket:/etcd",
        "/mnt/backups",
    ],
)
def test_restic_s_own_forms_are_accepted(repository):
    assert not list_hints(repository)
