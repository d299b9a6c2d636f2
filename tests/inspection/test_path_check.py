"""imagegen.inspection.path_check checks specs, output directories and seeds."""

import os
import shutil
from pathlib import Path

import pytest
import yaml

from imagegen.base.problems import ImagegenError
from imagegen.inspection.path_check import check_path, find_problems
from tests.conftest import EXAMPLES, NOW
from tests.helpers.examples import read_example
from tests.helpers.releases import install_section
from tests.inspection.tree import SPEC, Tree

ONE = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\n"

KEY = "ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me]\n"
CLEAN = {
    **{path.stem: path.read_text() for path in EXAMPLES.glob("*.yaml") if "own" not in path.stem},
    "lab": "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\npki: {layout: lab}\n",
    "netplan": SPEC.replace("prefix: 24", "prefix: 24, version: 2"),
    "static IPv6": "cluster: c\nnetwork: {prefix: 64}\n"
    'members: [{name: a, address: "fd00::1", mac: "52:54:00:00:00:01"}]\n',
    "by DHCP": SPEC.replace("prefix: 24, dns: [10.0.0.53]", "dhcp: true"),
    "by DHCP, with another interface that is static": "cluster: c\nnetwork: {dhcp: true}\n"
    "members: [{name: a, address: 10.0.0.1, nics: [{interface: b, addresses: [10.1.0.1/24]}]}]\n",
    "a network-config of the user": 'cluster: c\nmembers: [{name: a, address: "fd00::1", '
    "network_config: {version: 2, ethernets: {a: {addresses: ['FD00:0::1/64']}}}}]\n",
    "two networks": "cluster: c\nnetwork: {prefix: 24}\n"
    'members: [{name: a, address: 10.0.0.1, mac: "52:54:00:00:00:01", peer_address: 10.1.0.1,'
    ' nics: [{mac: "52:54:00:00:00:02", addresses: [10.1.0.1/24]}]}]\n',
}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("name", "secrets"),
    [
        (name, secrets)
        for name, text in CLEAN.items()
        for secrets in ("embed", "split", "external")
        if secrets == "embed" or "first_boot: plain" not in text
    ],
)
def test_output_of_a_build_has_no_problems(name: str, secrets: str, tmp_path: Path) -> None:
    """Neither the output directory nor a single seed has errors or warnings."""
    Tree.build(tmp_path, CLEAN[name], secrets=secrets)
    seeds = list(tmp_path.glob("out/*/members/*/*.iso"))
    assert seeds
    for path in (tmp_path / "out", *(path for path in seeds if path.name == "seed.iso")):
        assert check_path(path, now=NOW) == []


@pytest.mark.parametrize(
    ("more", "is_reported"),
    [
        ("", True),
        (KEY, False),
        (f"users: [{{name: ops, sudo: true, {KEY.strip()}}}]\n", False),
        (f"users: [{{name: ops, groups: [sudo], {KEY.strip()}}}]\n", True),
        ("extra_user_data: {chpasswd: {expire: false}}\n", False),
        ("extra_user_data: {users: [{name: backup, system: true}]}\n", True),
        ("extra_user_data: {users: [{name: me, ssh_import_id: [gh:me]}]}\n", True),
        ("extra_user_data: {users: [{name: me, ssh_import_id: [a], sudo: [ALL]}]}\n", False),
        ("extra_user_data: {users: [{name: default, ssh-import-id: [gh:me]}]}\n", False),
        ("extra_user_data: {users: [{name: me, groups: [sudo], lock_passwd: false}]}\n", False),
        ("install: {mode: preinstalled}\n", False),
    ],
)
def test_a_cluster_without_root_access_is_reported(more, is_reported, tmp_path):
    """Later maintenance scripts must run as root on the members."""
    path = tmp_path / "c.yaml"
    path.write_text(SPEC + more)
    assert any("root access" in note.what for note in find_problems(path, now=NOW)) is is_reported


def test_a_network_config_in_the_spec_is_checked(tmp_path):
    """Here, a bond refers to a missing interface."""
    path = tmp_path / "c.yaml"
    spec = (EXAMPLES / "networks.yaml").read_text() + KEY
    path.write_text(spec.replace("[first, second]", "[third]"))
    [problem] = check_path(path, now=NOW)
    assert "members[2].network_config.bonds" in problem.what
    assert "not defined" in problem.what


def test_extra_user_data_in_the_spec_is_checked(tmp_path):
    """Its problems are reported before a seed is built."""
    path = tmp_path / "c.yaml"
    path.write_text(SPEC + KEY + "extra_user_data: {run_cmd: [ls]}\n")
    [problem] = check_path(path, now=NOW)
    line = (SPEC + KEY).count("\n") + 1
    assert problem.where == f"{path}:{line}:19"
    assert "extra_user_data: cloud-init does not recognize run_cmd" in problem.what
    assert problem.hint == "write runcmd"


@pytest.mark.parametrize("text", [SPEC + KEY, "#cloud-config\nhostname: a\n"])
def test_a_path_can_be_a_pipe(text):
    """A pipe can be read only once."""
    reader, writer = os.pipe()
    os.write(writer, text.encode())
    os.close(writer)
    assert check_path(Path(f"/dev/fd/{reader}"), now=NOW) == []
    os.close(reader)


@pytest.mark.parametrize(
    ("install", "expected"),
    [
        ("", []),
        ("distribution: debian-13\n", [("note", "", "3.5.16")]),
        ("distribution: debian-12\n", [("note", "", "3.4.23")]),
        # A branch alone leaves open which fixes the members have.
        ("etcd: {version: '3.6'}\n", []),
        ("etcd: {version: 3.6.8}\n", [("note", "", "3.6.8")]),
        ("install: {packages: [etcd-server=3.5.30-1]}\n", [("note", "", "3.5.30")]),
        ("distribution: debian-13\ninstall: {mode: preinstalled}\n", [("note", "", "3.5.16")]),
        (install_section("3.6.18"), []),
        (install_section("3.6.14"), [("warning", "install.release.version", "3.6.18")]),
        (
            install_section("3.4.45"),
            [
                ("warning", "install.release.version", "3.5.37"),
                ("warning", "install.release.version", "3.4 "),
            ],
        ),
    ],
)
def test_known_faults_of_the_etcd_version_are_reported(install, expected, tmp_path):
    """A release causes warnings at its setting, a distribution package only a note."""
    path = tmp_path / "c.yaml"
    path.write_text(SPEC + KEY + install)
    other_notes = ("no-compaction", "no-ssh-user")
    problems = [p for p in find_problems(path, now=NOW) if p.kind not in other_notes]
    assert [(str(p.severity), p.where.removeprefix(f"{path}: ")) for p in problems] == [
        (severity, place) for severity, place, _ in expected
    ]
    assert all(text in p.what for p, (_, _, text) in zip(problems, expected, strict=True))


CLASHES = {
    "two files at one path": (
        "pki: {files: {server_key: k.pem, peer_key: k.pem}}\n",
        "pki.files.peer_key",
        "/etc/etcd/k.pem ",
    ),
    "certificates hidden by the data disk": (
        "data_disk: {device: /dev/vdb}\npki: {directory: /var/lib/etcd/pki}\n",
        "pki.directory",
        "/var/lib/etcd/pki/ca.pem",
    ),
    "a user's file at the path of one of imagegen's": (
        "extra_user_data: {write_files: [{path: /etc/hosts, content: x}]}\n",
        "extra_user_data.write_files[0]",
        "/etc/hosts ",
    ),
}


@pytest.mark.parametrize("name", CLASHES)
def test_path_conflicts_in_a_spec_are_reported(name: str, tmp_path: Path) -> None:
    """check reports the conflict, and build fails without writing files."""
    text, where, what = CLASHES[name]
    path = tmp_path / "c.yaml"
    path.write_text(SPEC + text)
    [problem] = check_path(path, now=NOW)
    last = (SPEC + text).count("\n")
    assert problem.where.startswith(f"{path}:{last}:")
    assert problem.what.startswith(f"{where}: ")
    assert what in problem.what
    with pytest.raises(ImagegenError) as caught:
        Tree.build(tmp_path, SPEC + text)
    assert caught.value.problems == (problem,)
    assert not (tmp_path / "out").exists()
    assert not (tmp_path / "pki").exists()


def test_a_file_that_the_operator_writes_twice_is_a_warning(tmp_path: Path) -> None:
    """cloud-init keeps the last content, and version 0.1.0 accepted it."""
    files = "[{path: /etc/a, content: x}, {path: /etc/a, content: y}]"
    Tree.build(tmp_path, f"{SPEC}extra_user_data: {{write_files: {files}}}\n")
    [problem] = check_path(tmp_path / "c.yaml", now=NOW)
    assert (problem.severity, "/etc/a" in problem.what) == ("warning", True)
    assert check_path(tmp_path / "out", now=NOW) == []


@pytest.mark.parametrize(("distribution", "warnings"), [("debian-12", 1), ("ubuntu-26.04", 0)])
def test_a_new_key_is_accepted_if_the_distribution_supports_it(distribution, warnings, tmp_path):
    text = f"{ONE}distribution: {distribution}\nextra_user_data: {{create_hostname_file: true}}\n"
    (tmp_path / "spec.yaml").write_text(text)
    problems = check_path(tmp_path / "spec.yaml", now=NOW)
    assert sum("create_hostname_file" in problem.what for problem in problems) == warnings


@pytest.mark.parametrize(
    ("more", "kinds"),
    [
        ("", {"no-compaction", "no-ssh-user"}),
        ("etcd: {auto_compaction: 1h}\nssh: {user: admin}\n", set()),
        ("clients: [{name: kube-apiserver}]\n", {"no-ssh-user"}),
    ],
)
def test_missing_settings_for_production_are_only_notes(more, kinds, tmp_path):
    path = tmp_path / "c.yaml"
    path.write_text(f"{ONE}{KEY}distribution: debian-13\n{more}")
    problems = find_problems(path, now=NOW)
    assert {p.kind for p in problems if p.kind and p.severity == "note"} == kinds


@pytest.mark.parametrize(
    "path",
    sorted(path for path in EXAMPLES.rglob("*.yaml") if path.stem not in ("base", "scripts")),
    ids=lambda path: str(path.relative_to(EXAMPLES)),
)
def test_examples_have_the_settings_for_production(path, tmp_path):
    """Three examples are minimal on purpose: the smallest spec, and the tutorial's cluster."""
    spec = yaml.safe_load(read_example(path))
    spec.get("pki", {}).pop("imports", None)  # the files do not exist
    spec.pop("backup", None)
    shutil.copy(EXAMPLES / "site/base.yaml", tmp_path)
    (tmp_path / "c.yaml").write_text(yaml.safe_dump(spec))
    problems = find_problems(tmp_path / "c.yaml", now=NOW)
    assert not [problem for problem in problems if problem.severity == "error"]
    kinds = {problem.kind for problem in problems} & {"no-compaction", "no-ssh-user"}
    is_minimal = path.stem in ("smallest", "icc-etcd", "icc-etcd-plain")
    assert kinds == ({"no-compaction"} if is_minimal else set())
