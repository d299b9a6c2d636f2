"""Prometheus, Patroni and kubeadm get keys of their own, unless they already have imagegen's."""

import json

import pytest

from tests.fixtures import older
from tests.harness.simulation.operator import DIFF, SSH, STATUS, read_pki
from tests.helpers.command import Run, append, spec_of
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section

PROGRAMS = ("--for", "patroni", "--for", "kubeadm")
FOLDERS = ("client/patroni", "client/kubeadm", "monitoring")


def list_keys(folder) -> set[str]:
    texts = (path.read_text() for path in folder.rglob("*") if path.is_file())
    return {text for text in texts if "PRIVATE KEY" in text}


def test_each_program_gets_its_own_key(tmp_path):
    spec = f"{spec_of('c')}renewal: {{}}\n{install_section('3.6.18')}"
    (tmp_path / "cluster.yaml").write_text(spec)
    run = Run("build", *PROGRAMS, cwd=tmp_path)
    assert (run.status, "shared-key" in list_kinds(run.err)) == (0, False), run.err
    keys = [key for folder in FOLDERS for key in list_keys(tmp_path / "out/c" / folder)]
    assert len({*keys, (tmp_path / "out/c/client/client-key.pem").read_text()}) == len(FOLDERS) + 1
    assert Run("diff", "--exit-code", cwd=tmp_path).status == 0


@pytest.mark.slow
def test_such_a_client_counts_as_one_of_the_spec(authenticated):
    authenticated.imagegen("build", "--force", "--for", "patroni")
    assert "no user for patroni" in authenticated.imagegen(*STATUS)
    authenticated.imagegen("auth", "apply", "--yes")
    users = authenticated.etcd.users
    [role] = users.granted["patroni"]
    assert [permission.key for permission in users.permissions[role]] == [b"/service/"]
    assert "patroni" not in authenticated.imagegen(*STATUS) + authenticated.imagegen(*DIFF)

    old = read_pki(authenticated).clients["patroni"]
    authenticated.imagegen("certs", "revoke", "--client", "patroni", *SSH)
    authenticated.imagegen("build", "--refresh")
    assert read_pki(authenticated).clients["patroni"].key_pem != old.key_pem


def test_an_existing_store_keeps_its_files_until_the_spec_lists_the_client(tmp_path):
    store = older.put_in_place("0.12.0", "lab", tmp_path).store
    record = store / "build.json"
    record.write_text(json.dumps(json.loads(record.read_text()) | {"served": ["patroni"]}))
    build = ("build", "--force", "--now", older.NOW)
    assert "shared-key" in list_kinds(Run(*build, cwd=tmp_path).err)
    client = tmp_path / "out" / older.CLUSTER / "client"
    assert list_keys(client / "patroni") == {(client / "client-key.pem").read_text()}
    append(tmp_path / "cluster.yaml", "clients: [{name: patroni, for: patroni}]\n")
    assert "shared-key" not in list_kinds(Run(*build, cwd=tmp_path).err)
    assert list_keys(client / "patroni") == {(client / "patroni-key.pem").read_text()}
