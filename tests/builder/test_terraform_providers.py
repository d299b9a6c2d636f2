"""A build says what the platforms of Terraform's providers cannot accept from the module."""

import base64
import json
import random
import re
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest

from imagegen.cluster.hardware import MachineSize
from imagegen.targets.terraform import LIFECYCLE_LINES
from tests.conftest import EXAMPLES
from tests.helpers.command import Run, spec_of
from tests.helpers.terraform import PROGRAMS, Terraform

RENEWAL = "renewal: {url: 'https://www.example.org/etcd'}\n"
BACKUP = "backup: {repository: 's3:https://s3.example.org/etcd', password_file: password}\n"
AWS, HETZNER, OPENSTACK = "aws_instance", "hcloud_server", "openstack_compute_instance_v2"


def build(folder: Path, spec: str, *options: str) -> Run:
    (folder / "password").write_text("a password for the repository\n")
    (folder / "c.yaml").write_text(spec)
    run = Run("build", "c.yaml", "--target", "terraform", *options, cwd=folder)
    assert run.status == 0, run.err
    return run


def add_file(content: str) -> str:
    return f"extra_user_data: {{write_files: [{{path: /etc/large, content: '{content}'}}]}}\n"


def make_noise(size: int) -> str:
    """Return a text that has about this size when it is compressed."""
    return base64.b64encode(random.Random(1).randbytes(size)).decode()


def list_excesses(run: Run) -> dict[str, tuple[str, str, int]]:
    """Return the severity, the field and its size for each resource that a build names."""
    pattern = (
        r"(?m)^(\w+): target terraform: (\w+) is too large for (\w+): \S+ needs ([\d,]+) bytes"
    )
    return {
        resource: (severity, field, int(size.replace(",", "")))
        for severity, field, resource, size in re.findall(pattern, run.err)
    }


def evaluate(folder: Path, cluster: str, program: str = "terraform") -> dict[str, dict[str, Any]]:
    """Return the fields of each member, as Terraform evaluates them."""
    (folder / "main.tf").write_text(
        f'module "etcd" {{ source = "./out/{cluster}/terraform" }}\n'
        'output "members" {\n  value = module.etcd\n  sensitive = true\n}\n'
    )
    terraform = Terraform(folder, program)
    terraform.apply()
    members: dict[str, dict[str, Any]] = json.loads(terraform.run("output", "-json", "members"))
    return members


# --- sizes --------------------------------------------------------------------------


def test_the_shortest_spec_fits_every_provider(tmp_path):
    run = build(tmp_path, spec_of("c"))
    assert "too large" not in run.err
    assert re.search(rf"user_data_base64: .*{AWS}.*{HETZNER}\s+and {OPENSTACK}", run.out)


@pytest.mark.programs
@pytest.mark.parametrize("section", [RENEWAL, BACKUP], ids=["renewal", "backup"])
def test_more_programs_on_the_members_still_fit_aws(section, tmp_path):
    excesses = list_excesses(build(tmp_path, spec_of("c") + section))
    members = evaluate(tmp_path, "c").values()
    assert max(len(base64.b64decode(member["user_data_base64"])) for member in members) <= 16_384
    assert AWS not in excesses
    assert excesses.get(HETZNER, ("note",))[0] == "note"


@pytest.mark.slow
def test_only_the_plain_field_is_too_large(tmp_path):
    """The size is that of the evaluated text, in bytes."""
    run = build(tmp_path, spec_of("c") + add_file("é" * 15_000 + "${a}"))
    plain = max((m["user_data"].encode() for m in evaluate(tmp_path, "c").values()), key=len)
    excesses = list_excesses(run)
    assert excesses[HETZNER] == ("note", "user_data", len(plain))
    assert excesses[OPENSTACK] == ("note", "user_data", len(base64.b64encode(plain)))
    assert "hint: use user_data_base64 with this provider" in run.err


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("size", "resources"), [(15_000, {AWS, HETZNER}), (40_000, {AWS, HETZNER, OPENSTACK})]
)
def test_the_compressed_field_is_too_large(size, resources, tmp_path):
    spec = spec_of("c") + add_file(make_noise(size))
    run = build(tmp_path, spec, "--quiet")
    assert list_excesses(run).keys() == resources
    assert "build with --limit 24576" in run.err
    again = Run("build", "c.yaml", "--target", "terraform", "--limit", "16384", cwd=tmp_path)
    assert "/etc/large" in again.err


# --- the network --------------------------------------------------------------------


@pytest.mark.programs
@pytest.mark.parametrize("program", PROGRAMS)
def test_the_module_has_the_macs_that_network_config_matches(program, tmp_path):
    """One member has a bond of two NICs in its own network_config."""
    build(tmp_path, (EXAMPLES / "networks.yaml").read_text())
    members = evaluate(tmp_path, "rented", program)
    assert members["rented-2"]["address"] == "198.51.100.78"
    assert members["rented-2"]["mac"] == "52:54:00:51:00:78"
    assert members["rented-3"]["macs"] == ["52:54:00:51:00:13", "52:54:00:51:01:13"]
    for member in members.values():
        assert member["mac"] == member["macs"][0]
        assert all(mac in member["network_config"] for mac in member["macs"])


@pytest.mark.programs
def test_separate_addresses_without_a_mac(tmp_path):
    member = "{name: a, address: '2001:db8::a', peer_address: '2001:db8:1::a'}"
    build(tmp_path, f"cluster: c\nmembers: [{member}]\n")
    fields = evaluate(tmp_path, "c")["a"]
    assert fields["address"] == fields["client_address"] == "2001:db8::a"
    assert fields["peer_address"] == "2001:db8:1::a"
    assert (fields["mac"], fields["macs"]) == (None, [None])


@pytest.mark.parametrize("example", ["icc-etcd", "networks", "three-members-ipv6"])
def test_the_same_settings_are_reported_as_for_a_cloud(example, tmp_path):
    run = build(tmp_path, (EXAMPLES / f"{example}.yaml").read_text(), "--target", "hetzner")
    pattern = (
        r"target (\w+): .*does not deliver network-config, so these settings have no effect: (.+)"
    )
    settings = dict(re.findall(pattern, run.err))
    assert settings["terraform"] == settings["hetzner"]


# --- the examples -------------------------------------------------------------------


@pytest.mark.parametrize(
    ("example", "argument"),
    [
        ("aws", "instance_type"),
        ("hetzner", "server_type"),
        ("openstack", "flavor_id"),
        ("proxmox", "node_name"),
    ],
)
def test_a_resize_or_a_migration_changes_no_machine(example, argument):
    """The lines that a build prints have the same list as the example."""
    machine = (EXAMPLES / f"terraform/providers/{example}.tf").read_text().partition('"machine"')[2]
    [ignored] = re.findall(r"ignore_changes += \[(.*)\]", machine)
    assert argument in ignored.split(", ")
    assert f"[{ignored}]" in LIFECYCLE_LINES
    if example == "proxmox":
        assert re.search(r"(?m)^  reboot_after_update += false$", machine)


@pytest.mark.parametrize(
    "path", sorted(EXAMPLES.glob("terraform/providers/*.tf")), ids=lambda path: path.stem
)
def test_a_new_quota_changes_no_machine(path):
    """The examples and the printed lines ignore each argument or block that has a derived size."""
    size = re.compile(rf"each\.value\.({'|'.join(asdict(MachineSize()))})\b")
    example = re.sub(r"#.*", "", path.read_text())
    found = 0
    for kind, body in re.findall(r'(?ms)^resource "(\w+)"(.*?)^\}', example):
        # An argument or a block continues until the next name with the same indentation.
        arguments = re.findall(r"(?ms)^  (\w+)(.*?)(?=^  \w|\Z)", body)
        derived = {name for name, value in arguments if size.search(value)}
        if not derived:
            continue
        found += len(size.findall(body))
        [ignored] = re.findall(r"ignore_changes += (all|\[.*\])", body)
        assert ignored == "all" or derived <= set(re.findall(r"\w+", ignored))
        printed = re.search(rf"\b{kind}\b[\w, ]*:\s+(?:ignore_changes += )?(.*)", LIFECYCLE_LINES)
        assert printed, kind
        assert printed[1] == ignored
    assert found == len(size.findall(example))
