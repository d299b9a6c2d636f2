"""`apply` warns before it replaces a secret for backups, because the local file may be outdated."""

import re
import shlex

import pytest

from tests.harness.simulation.operator import APPLY, SSH
from tests.helpers.command import append, tree
from tests.helpers.kinds import list_kinds

BACKUP = """backup:
  repository: sftp:u@host:/etcd
  password_file: password
  environment_file: environment
  ssh_key_file: key
  ssh_host_key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA
"""
KINDS = {"password": "backup-password", "environment": "backup-secret", "key": "backup-secret"}


@pytest.fixture
def cluster(simulated):
    append(simulated.path, BACKUP)
    for name in KINDS:
        (simulated.folder / name).write_text("SECRET=first")
    return simulated


@pytest.mark.sampled(1)
@pytest.mark.parametrize("file", KINDS)
def test_an_outdated_file_causes_a_warning(cluster, file):
    assert not {*KINDS.values()} & {*list_kinds(cluster.imagegen(*APPLY, *SSH))}
    (cluster.folder / file).write_text("SECRET=second")
    cluster.imagegen(*APPLY, *SSH)
    assert KINDS[file] not in list_kinds(cluster.imagegen(*APPLY, "--ssh", "--dry-run"))
    (cluster.folder / file).write_text("SECRET=first")
    for options in (("--ssh", "--dry-run"), ("--dry-run",)):
        output = cluster.imagegen(*APPLY, *options)
        assert KINDS[file] in list_kinds(output)
        assert f"{file} may be the outdated one" in output


def test_the_printed_step_deletes_the_secrets_beside_the_scripts(cluster):
    output = cluster.imagegen(*APPLY)
    [folders] = re.findall(r"(?m)^ +rm -r (.*)", output)
    with_secrets = {
        (cluster.output / name).parent
        for name in tree(cluster.output)
        if b"SECRET=first" in (cluster.output / name).read_bytes()
    }
    assert with_secrets == {cluster.folder / folder for folder in shlex.split(folders)}
