"""Fuzz the spec parser, and render clusters from the accepted specs."""

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from random import Random
from urllib.parse import urlsplit
from zlib import crc32

from imagegen.base.problems import ImagegenError, Severity
from imagegen.cluster.cluster import Cluster, Member
from imagegen.cluster.identity import Identity
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from imagegen.pki.leaves import plan_member_leaves
from imagegen.pki.model import Pki
from imagegen.specification.model import Spec
from imagegen.specification.openpgp import find_expiry
from imagegen.specification.read import parse_spec
from imagegen.specification.reference import spec_schema
from imagegen.specification.starter import build_starter_spec
from tests.helpers.openpgp import PUBLIC_KEY

from . import yaml_text

EXAMPLES = Path(__file__).parents[2] / "examples"
LARGEST = 16 * 1024
SCHEMA = spec_schema()
TEMPLATES = Templates()
NOW = datetime(2026, 12, 1, 12, 0, tzinfo=UTC)
#: Render only one of this many accepted specs, because rendering is slow.
RENDER_INTERVAL = 16


def seeds() -> Iterator[bytes]:
    """Yield the examples, the output of init, and random settings."""
    for path in sorted(EXAMPLES.glob("*.yaml")):
        yield path.read_bytes()
    for first in ("10.240.0.11", "2001:db8::11"):
        yield build_starter_spec(cluster="mine", members=3, first_address=first).encode()
    random = Random(0)
    for _ in range(20):
        yield f"{yaml_text._create_value(SCHEMA, random)}\n".encode()
    yield yaml_text.BOMB.encode()
    # Without a checksum, changes of the key reach the parser of its packets.
    key = re.sub("\n=....\n", "\n", PUBLIC_KEY)
    source = {"name": "x", "uri": "http://m.test", "suite": "./", "key": key}
    install = json.dumps({"apt": {"sources": [source]}})
    spec = (EXAMPLES / "smallest.yaml").read_text()
    yield f"{spec}\ndistribution: debian-13\ninstall: {install}\n".encode()
    yield f"```yaml\n{spec}```\n".encode()
    yield b'cluster = "c"\n[[members]]\nname = "a"\n'
    yield b"name,address\na,10.0.0.1\nb,10.0.0.2\n"


def mutate(data: bytes, random: Random) -> bytes:
    """Change a spec. The result need not be valid."""
    return yaml_text.mutate(data.decode(errors="replace"), random, SCHEMA).encode()


def check(data: bytes) -> None:
    """Check that a spec results in a consistent cluster, or in errors with a place."""
    text = data.decode(errors="replace")
    try:
        spec, warnings = parse_spec(text, source="spec.yaml")
    except ImagegenError as error:
        assert any(problem.severity is Severity.ERROR for problem in error.problems)
        for problem in error.problems:
            assert problem.where.startswith("spec.yaml")
            assert problem.what
        assert len(str(error)) < 1000 * (len(text) + 1000)
        return
    assert isinstance(spec, Spec)
    assert all(warning.severity is Severity.WARNING for warning in warnings)
    for source in spec.install.apt.sources if spec.install.apt else ():
        find_expiry(source.key)
    identity = Identity(store_id="0" * 32, token=spec.token or "token", created=NOW)
    cluster = Cluster(spec=spec, identity=identity)
    for member in cluster.members:
        check_member(cluster, member)
    if crc32(data) % RENDER_INTERVAL == 0:
        render_first_member(cluster)


def check_member(cluster: Cluster, member: Member) -> None:
    """Check the initial cluster, and that the certificates cover all advertised hosts."""
    names = [entry.split("=", 1)[0] for entry in cluster.initial_cluster(member).split(",")]
    assert sorted(names) == sorted(m.name for m in cluster.members)
    assert len(set(names)) == len(names)
    server, *peer = plan_member_leaves(cluster, member)
    settings = cluster.settings(member)
    for name, leaf in (
        ("ETCD_ADVERTISE_CLIENT_URLS", server),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", (peer or [server])[0]),
    ):
        sans = set(map(str, leaf.sans))
        for url in settings[name].split(","):
            assert urlsplit(url).hostname in sans


@cache
def issue_example_pki() -> Pki:
    """Issue the credentials of an example cluster, which are used for all documents."""
    spec, _ = parse_spec((EXAMPLES / "smallest.yaml").read_text(), source="smallest.yaml")
    identity = Identity(store_id="0" * 32, token="token", created=NOW)
    return issue_pki(Cluster(spec=spec, identity=identity), stored=None, now=NOW).pki


def render_first_member(cluster: Cluster) -> None:
    """Render the documents of the first member, and check that they are correct."""
    credentials, *_ = issue_example_pki().members.values()
    members = {member.name: credentials for member in cluster.members}
    try:
        render_node(
            cluster, cluster.members[0], replace(issue_example_pki(), members=members), TEMPLATES
        )
    except ImagegenError as error:
        # The shipped templates must work with any accepted spec.
        assert not re.search("the required value|missing or different|the result ", str(error)), (
            error
        )
