"""Provide a member below a temporary directory. tests/first_boot runs the whole program."""

import json
import os
import shutil
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from imagegen.documents.firstboot_config import compose_firstboot_config
from imagegen.on_member.common import processes
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.progress import Progress
from imagegen.pki.issue import issue_pki
from tests.conftest import make_cluster
from tests.helpers.command import spec_of
from tests.on_member.firstboot.surroundings import Clock, Programs, Restarted, write


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    for name, module in list(sys.modules.items()):
        if name.startswith("imagegen.on_member.") and getattr(module, "time", None) is time:
            monkeypatch.setattr(module, "time", clock)
    return clock


@pytest.fixture
def programs(monkeypatch):
    def restart(*arguments):
        raise Restarted(*arguments)

    programs = Programs()
    monkeypatch.setattr(processes, "subprocess", programs)
    monkeypatch.setattr(shutil, "which", programs.find)
    monkeypatch.setattr(os, "sync", lambda: None)
    monkeypatch.setattr(os, "execv", restart)
    return programs


@pytest.fixture
def config(tmp_path, programs):
    """Return member.json of c-1, the first of three members."""
    cluster = make_cluster(spec_of("c"))
    long_ago = datetime(2020, 1, 1, tzinfo=UTC)
    config = compose_firstboot_config(cluster, cluster.members[0], long_ago, "embed", "keys-1")
    config = json.loads(json.dumps(config).replace('"/', f'"{tmp_path}/'))
    config.update(root=str(tmp_path), addresses=["127.0.0.1"], bootstrap_until=None)
    write(config, "dev/console")
    return config


@pytest.fixture
def progress(config, clock):
    return Progress(config, "test")


@pytest.fixture(scope="session")
def loopback_pki():
    spec = "cluster: c\nmembers: [{name: a, address: 127.0.0.1, extra_addresses: ['::1']}]"
    return issue_pki(make_cluster(spec), stored=None, now=datetime.now(UTC)).pki


@pytest.fixture
def credentials(config, loopback_pki):
    """Write the member's certificates and keys, and return their paths as member.json has them."""
    pki, tls = loopback_pki, config["tls"]
    own = pki.members["a"]
    for role, pair, ca in (("client", own.server, pki.ca), ("peer", own.peer, pki.peer_ca)):
        write(config, tls[f"{role}_ca"], ca.certificate_pem)
        write(config, tls[f"{role}_cert"], pair.certificate_pem)
        write_file(Path(tls[f"{role}_key"]), pair.key_pem, 0o600)
    return tls
