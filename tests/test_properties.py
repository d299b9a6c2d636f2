"""Properties that hold for every spec, from the spec to the programs that read the documents."""

import dataclasses
import subprocess
from dataclasses import replace
from datetime import datetime
from functools import cache
from ipaddress import IPv4Address, IPv6Address
from typing import Any
from urllib.parse import urlsplit

import pytest
import yaml
from cryptography import x509
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates, _create_environment
from imagegen.media.iso_reader import read_seed
from imagegen.media.nocloud import build_seed
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki
from imagegen.pki.pem import parse_certificates
from imagegen.specification.read import parse_spec
from imagegen.specification.setting_types import SIZE
from tests.conftest import NOW, make_cluster, require_program
from tests.helpers.cloud_init import VERSIONS, run_in

TEMPLATES = Templates()
TEXT = st.text(st.characters(exclude_categories=["Cs"]))
#: Text that can be an argument of a program.
ARGUMENT = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"))
#: Text that systemd accepts on one line of an EnvironmentFile.
LINE = st.text(
    st.characters(exclude_categories=["Cs", "Cc", "Cn"], exclude_characters="\ufeff"), min_size=1
)
TRICKY = [" a ", "'", '"', "\\", "\n", "#", ": ", "- ", "%n", "$HOME", "{{ x }}", "{%", "`id`"]
TRICKY += [
    "\x85",
    "\u2028",
    "\ufeff",
    "\t",
    "\r\n",
    "no",
    "0600",
    "~",
    "",
    "--",
    "$(id)",
    "é",
    "😀",
]
few = settings(
    max_examples=20, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck)
)
#: Fewer examples, because each one starts cloud-init's Python.
very_few = settings(few, max_examples=4)


# --- any text in any free field --------------------------------------------------------


@cache
def issue_small_pki() -> Pki:
    return issue_pki(make_cluster(yaml.safe_dump(make_spec())), stored=None, now=NOW).pki


def make_spec(**settings: Any) -> dict[str, Any]:
    members = [{"name": f"m{n}", "address": f"10.0.0.{n}"} for n in (1, 2, 3)]
    return {"cluster": "c", "members": members, **settings}


def render_documents(**settings: Any) -> dict[str, bytes]:
    cluster = make_cluster(yaml.safe_dump(make_spec(**settings)))
    return render_node(cluster, cluster.members[0], issue_small_pki(), TEMPLATES).files()


@pytest.mark.slow
@few
@example(TRICKY)
@given(st.lists(TEXT, min_size=1, max_size=5))
def test_text_for_cloud_init_survives(texts):
    """Put the text in contents, commands, values and keys of extra_user_data, and read the seed."""
    extra = {
        "write_files": [{"path": f"/opt/{n}", "content": text} for n, text in enumerate(texts)],
        "runcmd": [["echo", *texts], *texts],
        "ssh_authorized_keys": texts,
        "final_message": texts[0],
        "x": {text: [text] for text in texts},
    }
    seed = read_seed(build_seed(render_documents(extra_user_data=extra), when=NOW))
    config = yaml.safe_load(seed.find("user-data").content)
    written = {file["path"]: file["content"] for file in config["write_files"]}
    assert [written[f"/opt/{n}"] for n in range(len(texts))] == texts
    assert config["runcmd"][-len(texts) - 1 :] == [["echo", *texts], *texts]
    assert config["ssh_authorized_keys"] == texts
    assert (config["final_message"], config["x"]) == (texts[0], extra["x"])


@pytest.mark.slow
@few
@given(
    LINE,
    st.text(st.characters(min_codepoint=0x21, max_codepoint=0x7E), min_size=1, max_size=128),
    LINE,
)
def test_text_for_etcd_and_ssh_survives(value, token, comment):
    """Put the text in an ETCD_ variable, in the token and in the comment of an SSH key."""
    documents = render_documents(
        token=token,
        etcd={"settings": {"ETCD_LOG_PACKAGE_LEVELS": value}},
        ssh_authorized_keys=[f"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== {comment}"],
    )
    config = yaml.safe_load(documents["user-data"])
    [text] = [f["content"] for f in config["write_files"] if f["path"] == guest.ETCD_DEFAULTS]
    environment = parse_env(text)
    assert environment["ETCD_LOG_PACKAGE_LEVELS"] == value
    assert environment["ETCD_INITIAL_CLUSTER_TOKEN"] == token
    assert config["ssh_authorized_keys"] == [f"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== {comment}"]


@pytest.mark.programs
@pytest.mark.parametrize("version", VERSIONS)
@very_few
@example(TRICKY)
@given(st.lists(ARGUMENT, min_size=10, max_size=40))
def test_text_survives_cloud_init_and_the_shell(version, texts):
    """Have cloud-init read the document and write its script, and run that with a shell."""
    shell = require_program("sh")
    command = ["printf", r"%s\0", *texts]
    extra = {"write_files": [{"path": "/opt/x", "content": t} for t in texts], "runcmd": [command]}
    code = """
from cloudinit import util
config = merged(sys.stdin.buffer.read())
written = [file["content"] for file in config["write_files"] if file["path"] == "/opt/x"]
result = {"written": written, "script": util.shellify(config["runcmd"][-1:])}
"""
    result = run_in(version, code, render_documents(extra_user_data=extra)["user-data"])
    assert result["written"] == texts
    run = subprocess.run([shell], input=result["script"].encode(), capture_output=True, check=True)
    assert run.stdout.decode().split("\0") == [*texts, ""]


@pytest.mark.programs
@few
@example("\n".join(TRICKY))
@given(ARGUMENT)
def test_text_survives_the_shell_filter_of_templates(text):
    shell = require_program("sh")
    quoted = _create_environment(()).filters["shell"](text)
    script = f"printf %s {quoted}".encode()
    assert subprocess.run([shell], input=script, capture_output=True).stdout.decode() == text


# --- any cluster -----------------------------------------------------------------------

NAMES = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,20}[a-z0-9])?", fullmatch=True)
ADDRESSES = st.one_of(
    st.integers(2**24, 2**24 * 223).map(IPv4Address),
    st.integers(2**125, 2**125 + 2**100).map(IPv6Address),
).map(str)

ARCHIVE = "etcd-v3.5.33-linux-amd64.tar.gz"
INSTALLS: list[dict[str, Any]] = [
    {"mode": "package", "packages": ["etcd-server=3.5.16-4", "etcd-client"]},
    {"mode": "release", "release": {"version": "3.5.33", "sha256": {"amd64": "0a" * 32}}},
    {"mode": "bundle", "bundle": [{"file": ARCHIVE, "sha256": "0a" * 32}]},
    {"mode": "preinstalled", "minimum_version": "3.5.16"},
]


@st.composite
def specs(draw: st.DrawFn) -> dict[str, Any]:
    """Return valid specs with any combination of optional settings."""
    names = draw(st.lists(NAMES, min_size=1, max_size=5, unique=True))
    count = len(names) * 4
    addresses = iter(draw(st.lists(ADDRESSES, min_size=count, max_size=count, unique=True)))
    members = []
    for name in names:
        member: dict[str, Any] = {"name": name, "address": next(addresses)}
        for key in ("peer_address", "client_address"):
            if draw(st.booleans()):
                member[key] = next(addresses)
        if draw(st.booleans()):
            member["dns_names"] = [f"{draw(NAMES)}.example.org"]
            member["extra_addresses"] = [next(addresses)]
        members.append(member)
    optional = {
        "token": st.sampled_from(["t", "a'b", '"$x`']),
        "distribution": st.sampled_from(["debian-12", "debian-13"]),
        "bootstrap_until": st.datetimes(datetime(2000, 1, 1)).map(
            lambda time: f"{time.isoformat()}+01:30"
        ),
        "after_boot": st.sampled_from(["keep", "scrub"]),
        "secrets": st.sampled_from(["embed", "split", "external"]),
        "etcd": st.fixed_dictionaries(
            {},
            optional={
                "client_port": st.integers(1, 30000),
                "peer_port": st.integers(30001, 65535),
                "quota": st.integers(1, 8192).map("{}MiB".format),
                "auto_compaction": st.sampled_from(["1h", "1000 revisions"]),
                "settings": st.fixed_dictionaries({"ETCD_HOST_WHITELIST": LINE}),
            },
        ),
        "install": st.sampled_from(INSTALLS),
        "pki": st.fixed_dictionaries({"layout": st.sampled_from(["lab", "separate"])}),
        "hosts": st.lists(
            st.fixed_dictionaries({"address": ADDRESSES, "names": st.just(["x.example"])})
        ),
        "clients": st.lists(NAMES, unique=True, max_size=2).map(
            lambda names: [{"name": f"caller{name}", "common_name": f"é {name}"} for name in names]
        ),
        "extra_user_data": st.dictionaries(st.just("final_message"), TEXT),
    }
    rest = draw(st.fixed_dictionaries({}, optional=optional))
    return {"cluster": draw(NAMES), "members": members, **rest}


@pytest.mark.slow
@few
@given(specs())
def test_initial_cluster_lists_each_member_once(spec):
    """Check also that it is the same on every member."""
    cluster = make_cluster(yaml.safe_dump(spec))
    [initial] = {cluster.settings(m)["ETCD_INITIAL_CLUSTER"] for m in cluster.members}
    pairs = [tuple(entry.split("=", 1)) for entry in initial.split(",")]
    assert pairs == [(member.name, member.peer_url) for member in cluster.members]
    assert len(dict(pairs)) == len(pairs) == len(spec["members"])


def read_hosts(pem: str) -> set[str]:
    """Return the host names and addresses in a certificate."""
    extensions = parse_certificates(pem)[0].extensions
    names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    addresses = map(str, names.get_values_for_type(x509.IPAddress))
    return {*names.get_values_for_type(x509.DNSName), *addresses}


@pytest.mark.slow
@settings(few, max_examples=15)
@given(specs())
def test_every_advertised_host_is_in_its_certificate(spec):
    """Look for client URLs in the server certificate, and for peer URLs in the peer certificate."""
    cluster = make_cluster(yaml.safe_dump(spec))
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    for member in cluster.members:
        settings = cluster.settings(member)
        credentials = pki.members[member.name]
        for variable, credential in (
            ("ETCD_ADVERTISE_CLIENT_URLS", credentials.server),
            ("ETCD_LISTEN_CLIENT_URLS", credentials.server),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", credentials.peer),
        ):
            hosts = {urlsplit(url).hostname for url in settings[variable].split(",")}
            assert hosts <= read_hosts(credential.certificate_pem)


def convert_to_spec(value: Any, kind: Any = None) -> Any:
    """Convert a model's values to those of a spec; leave out those that are None."""
    if dataclasses.is_dataclass(value):
        written = {}
        for field in dataclasses.fields(value):
            item = getattr(value, field.name)
            if item is not None and field.metadata:
                written[field.name] = convert_to_spec(item, field.metadata["kind"])
        return written
    if isinstance(value, dict):
        return {key: convert_to_spec(item) for key, item in value.items()}
    # Not isinstance, because a version is a named tuple.
    if type(value) in (tuple, list):
        return [convert_to_spec(item) for item in value]
    if kind is SIZE:
        return f"{value}B"
    if hasattr(value, "isoformat"):
        return value.isoformat()
    return value if isinstance(value, str | int | bool) else str(value)


@pytest.mark.slow
@few
@given(specs())
def test_spec_to_model_to_spec_is_identity(spec):
    """Write the model with its defaults, in flow and in block style, and read it again."""
    model, _ = parse_spec(yaml.safe_dump(spec), source="c.yaml")
    written = convert_to_spec(model)
    for flow in (True, False):
        text = yaml.safe_dump(written, default_flow_style=flow)
        again, _ = parse_spec(text, source="c.yaml")
        assert again == model
        assert convert_to_spec(again) == written


@pytest.mark.slow
@few
@given(specs())
def test_ids_do_not_depend_on_the_order_of_members(spec):
    cluster = make_cluster(yaml.safe_dump(spec))
    spec_reversed = replace(cluster.spec, members=tuple(reversed(cluster.spec.members)))
    cluster_reversed = Cluster(spec=spec_reversed, identity=cluster.identity)
    assert cluster_reversed.cluster_id == cluster.cluster_id
    assert {m.name: (m.member_id, m.instance_id) for m in cluster_reversed.members} == {
        m.name: (m.member_id, m.instance_id) for m in cluster.members
    }
