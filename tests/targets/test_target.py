"""`imagegen targets` and `build --target`: what all targets have in common."""

import base64
import gzip
import json
import os
import re
import shutil
import stat
import subprocess
import zlib
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest
import yaml

from imagegen.base.problems import select_warnings
from imagegen.media.encodings import Encoding, encode_document
from imagegen.media.iso_reader import read_seed
from imagegen.targets.capabilities import check_capabilities
from imagegen.targets.limits import check_size
from imagegen.targets.target import Payload, PayloadOptions, SizeLimit, list_targets, load_target
from tests.conftest import EXAMPLES, require_program
from tests.documents.rendered import documents
from tests.helpers.cloud_init import VERSIONS, run_in
from tests.helpers.command import KEY, Run, tree
from tests.targets.packaging import USABLE_TARGETS

URL = "https://seeds.example.org/etcd"


def get_flags(name: str) -> list[str]:
    """Return the flags to build for this target."""
    return ["--target", name, *(["--seed-url", URL] if name == "nocloud-dir" else [])]


@pytest.mark.parametrize("name", list_targets())
def test_every_target_has_a_description(name):
    """Each target has a description, an encoding, instructions and a source."""
    target = load_target(name)
    assert target.name == name
    assert all((target.output, target.encoding, target.instructions))
    assert target.source.startswith("https://")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", list_targets())
@pytest.mark.parametrize("example", ["icc-etcd", "hardened"])
def test_payloads_are_reproducible(name, example):
    """Output is reproducible, in the cluster's directory, and separate for each member."""
    target = load_target(name)
    options = PayloadOptions()
    for secrets in ("embed", "split", "external"):
        node = documents(example, 0, secrets=secrets)
        first = target.package(node, options)
        assert first == target.package(node, options)
        second = target.package(documents(example, 1, secrets=secrets), options)
        assert first.files
        shared = first.files.keys() & second.files.keys()
        assert all(first.files[name] == second.files[name] for name in shared)
        assert not any(".." in Path(name).parts or name.startswith("/") for name in first.files)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", USABLE_TARGETS)
def test_a_build_for_each_target(name, tmp_path):
    """Modes, manifest and `imagegen check` agree, with the target's default for private keys."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    run = Run("build", "smallest.yaml", *get_flags(name), cwd=tmp_path)
    assert run.status == 0, run.err
    base = tmp_path / "out/small"
    for path in base.rglob("*"):
        script = path.is_file() and path.read_bytes()[:2] == b"#!"
        is_executable = path.is_dir() or (script and KEY not in path.read_text())
        assert stat.S_IMODE(path.stat().st_mode) == (0o700 if is_executable else 0o600)
        if script and not path.name.startswith("program-"):  # those are written in Python
            shellcheck = require_program("shellcheck")
            done = subprocess.run([shellcheck, path], capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout
    member = sorted((base / "members").iterdir())[0]
    secrets = load_target(name).secrets
    assert (KEY in (member / "user-data").read_text()) is (secrets == "embed")
    assert (member / "keys.iso").exists() is (secrets == "split")
    assert (member / "keys").exists() is (secrets == "external")
    checked = Run("check", "out", cwd=tmp_path)
    assert checked.status == 0, checked.err


def test_compression_does_not_depend_on_the_python_version():
    """The gzip header has operating system 255 (unknown), as in Python 3.13 and later."""
    for encoding in (Encoding.GZIP, Encoding.GZIP_BASE64):
        data = encode_document(b"text", encoding)
        data = data if encoding is Encoding.GZIP else base64.b64decode(data)
        assert data[:10] == b"\x1f\x8b\x08\0\0\0\0\0\x02\xff"
        assert gzip.decompress(data) == b"text"


def test_targets_as_json(tmp_path):
    """--json lists the same targets as the text output."""
    entries = json.loads(Run("targets", "--json", cwd=tmp_path).out)
    assert [entry["name"] for entry in entries] == list(list_targets())
    text = Run("targets", *list_targets(), cwd=tmp_path).out
    assert all(entry["source"] in text for entry in entries)


@cache
def read_keys(base: Path) -> list[bytes]:
    """Return a line of each private key in a store, to search for the key in other files."""
    return [path.read_bytes().splitlines()[2] for path in base.rglob("*-key.pem")]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", USABLE_TARGETS)
def test_split_keys_are_only_on_the_key_iso(name, tmp_path):
    """Only keys.iso contains private keys, in any encoding."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    run = Run("build", "smallest.yaml", *get_flags(name), "--secrets", "split", cwd=tmp_path)
    assert run.status == 0, run.err
    keys = read_keys(tmp_path / "pki")
    assert keys
    places = {
        path.name
        for path in (tmp_path / "out").rglob("*")
        if path.is_file()
        and "client" not in path.parts
        and any(key in decode_all(path.read_bytes()) for key in keys)
    }
    # KubeVirt builds the disk from keys.yaml.
    assert places - {"keys.yaml"} == {"keys.iso"}


def decode_all(data: bytes) -> bytes:
    """Return a file with all base64 and gzip data in it, decoded at every level."""
    decoded, waiting = b"", [data]
    while waiting:
        part = waiting.pop()
        decoded += part + b"\0"
        for at in (m.start() for m in re.finditer(rb"\x1f\x8b\x08", part)):
            try:
                waiting.append(gzip.decompress(part[at:]))
            except OSError, EOFError, zlib.error:  # random bytes can look like a header
                continue
        for word in re.findall(rb"[A-Za-z0-9+/]{200,}={0,2}", part):
            try:
                waiting.append(base64.b64decode(word + b"=" * (-len(word) % 4)))
            except ValueError:
                continue
    return decoded


def test_exposed_keys_need_an_explicit_flag(tmp_path):
    """Without the flag nothing is written. A seed URL must also use HTTPS."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    build = ["build", "smallest.yaml", "--target", "nocloud-dir", "--secrets", "embed"]
    refused = Run(*build, cwd=tmp_path)
    assert refused.status == 1
    assert "--allow-secrets-over-network" in refused.err
    assert not (tmp_path / "pki").exists()
    plain = Run(*build, "--allow-secrets-over-network", "--seed-url", "http://h/", cwd=tmp_path)
    assert plain.status == 1
    assert "--seed-url https://" in plain.err
    assert not (tmp_path / "pki").exists()
    accepted = Run(*build, "--allow-secrets-over-network", "--seed-url", URL, cwd=tmp_path)
    assert accepted.status == 0, accepted.err
    served = tmp_path / "out/small/nocloud-dir"
    assert KEY in next(served.iterdir()).joinpath("user-data").read_text()


def test_only_builds_ask_for_consent_to_expose_keys(tmp_path):
    """Other commands do not have that option."""
    text = (EXAMPLES / "smallest.yaml").read_text()
    (tmp_path / "c.yaml").write_text(f"{text}\ntargets: [nocloud-dir]\nsecrets: embed\n")
    consent = ("--allow-secrets-over-network", "--seed-url", URL)
    assert Run("build", "c.yaml", *consent, cwd=tmp_path).status == 0
    for command in ("diff c.yaml", "certs list c.yaml", "certs renew c.yaml --dry-run"):
        run = Run(*command.split(), cwd=tmp_path)
        assert run.status == 0, run.err


@pytest.mark.parametrize("end", ["?a=b", "#a", "/a;b"])
def test_a_seed_url_with_a_query_is_rejected(tmp_path, end):
    """cloud-init would append the member's folder to the query."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    served = ("--target", "nocloud-dir", "--seed-url", f"https://192.0.2.9/seeds{end}")
    run = Run("build", "smallest.yaml", *served, cwd=tmp_path)
    assert run.status == 1
    assert "--seed-url" in run.err


def test_exposed_keys_of_earlier_targets_need_the_flag(tmp_path):
    """A build also repeats earlier targets, which may expose embedded keys."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    assert Run("build", "smallest.yaml", "--target", "gce", cwd=tmp_path).status == 0
    before = tree(tmp_path / "out")
    refused = Run("build", "smallest.yaml", "--secrets", "embed", cwd=tmp_path)
    assert refused.status == 1
    assert "target gce" in refused.err
    assert "--allow-secrets-over-network" in refused.err
    assert tree(tmp_path / "out") == before


def test_a_seed_label_that_a_target_does_not_support(tmp_path):
    """An image that requires one label finds no other seed."""
    spec = (EXAMPLES / "smallest.yaml").read_text()
    (tmp_path / "own.yaml").write_text(spec + "install: {mode: preinstalled, seed_label: gold}\n")
    both = ("--target", "qemu", "--target", "proxmox")
    warning = Run("build", "own.yaml", *both, cwd=tmp_path).err
    assert re.search(r"install\.seed_label: .*proxmox\n", warning)
    seeds = Run(
        "build", "own.yaml", "--target", "qemu", "--forget", "target", "--force", cwd=tmp_path
    )
    assert seeds.status == 0, seeds.err
    assert "seed_label" not in seeds.err


@pytest.mark.parametrize("name", sorted(list_targets().keys() - {"existing"}))  # it has an error
def test_network_settings_that_are_not_delivered(name):
    """Name servers are only in network-config. A target delivers them, or there is a warning."""
    node, target = documents("hardened"), load_target(name)
    assert "10.20.1.53" not in node.user_data
    payload = target.package(node, PayloadOptions())
    is_delivered = any(b"10.20.1.53" in decode_all(data) for data in payload.files.values())
    problems = check_capabilities(node.cluster.spec, {target: payload})
    if name != "generic":  # its user may pass network-config too, so that is only a note
        problems = select_warnings(problems)
    texts = [p.what for p in problems if "network-config" in p.what + p.hint]
    assert ["network.dns, " in text for text in texts] == ([] if is_delivered else [True])


def test_generic_does_not_warn_of_a_network_that_its_user_may_deliver():
    node, target = documents("hardened"), load_target("generic")
    problems = check_capabilities(
        node.cluster.spec, {target: target.package(node, PayloadOptions())}
    )
    assert not select_warnings(problems)


@pytest.mark.slow
def test_warnings_list_the_lost_network_settings(tmp_path):
    """Each target has one warning, with only the settings that it does not deliver."""
    shutil.copy(EXAMPLES / "hardened.yaml", tmp_path)
    names = ("hetzner", "ec2", "qemu")
    flags = [word for name in names for word in ("--target", name)]
    stderr = Run("build", "hardened.yaml", *flags, cwd=tmp_path).err
    warnings = [line for line in stderr.splitlines() if line.startswith("warning: target")]
    assert [line.split()[2] for line in warnings] == ["ec2:", "hetzner:"]
    assert "network.prefix" in warnings[1]
    assert "nics.addresses" in warnings[1]
    assert "network.prefix" not in warnings[0]
    assert "network.vlan, nics.mtu" in warnings[0]
    # With DHCP, only additional settings are lost.
    spec = (EXAMPLES / "smallest.yaml").read_text()
    fetched = ("--target", "nocloud-dir", "--seed-url", URL, "--output")
    for more, is_lost in (("", False), (", dns: [192.0.2.53]", True)):
        (tmp_path / "own.yaml").write_text(f"{spec}network: {{dhcp: true{more}}}\n")
        run = Run("build", "own.yaml", *fetched, f"out{is_lost}", cwd=tmp_path)
        assert run.status == 0, run.err
        assert (": network.dns\n" in run.err) is is_lost


@pytest.mark.slow
def test_precedence_of_the_secrets_setting(tmp_path):
    """The flag overrides the spec, which overrides the target's default."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    with (tmp_path / "smallest.yaml").open("a") as spec:
        spec.write("secrets: external\n")
    assert Run("build", "smallest.yaml", cwd=tmp_path).status == 0
    members = tmp_path / "out/small/members"
    keys = sorted(path.name for path in next(members.iterdir()).joinpath("keys").iterdir())
    assert keys == ["peer-key.pem", "server-key.pem"]
    assert Run("check", "out", cwd=tmp_path).status == 0
    refused = Run("build", "smallest.yaml", "--secrets", "split", cwd=tmp_path)
    assert refused.status == 1
    assert re.search(r"remove \d+ files, such as \S+/keys/", refused.err)
    assert Run("build", "smallest.yaml", "--secrets", "split", "--force", cwd=tmp_path).status == 0
    assert not list(members.glob("*/keys"))
    assert len(list(members.glob("*/keys.iso"))) == 3


@pytest.mark.slow
def test_targets_with_different_defaults(tmp_path):
    """Each target uses its default, and `imagegen check` accepts both in one output."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    for order in (("nocloud-dir", "nocloud-iso"), ("nocloud-iso", "nocloud-dir")):
        shutil.rmtree(tmp_path / "out", ignore_errors=True)
        flags = [word for name in order for word in ("--target", name)]
        assert Run("build", "smallest.yaml", *flags, cwd=tmp_path).status == 0
        base = tmp_path / "out/small"
        name = next((base / "members").iterdir()).name
        assert KEY in (base / "members" / name / "user-data").read_text()
        assert KEY not in (base / "nocloud-dir" / name / "user-data").read_text()
        checked = Run("check", "out", cwd=tmp_path)
        assert checked.status == 0, checked.err


@pytest.mark.programs
def test_adding_a_target_removes_none(tmp_path):
    """In any order and without --force. The earlier target keeps its options."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    served = ("--target", "nocloud-dir", "--seed-url", "https://192.0.2.9/seeds")
    iso = ("--target", "nocloud-iso")
    apart = ("--target", "ec2")  # Its plain user-data has no key and is kept.
    for first, second in (((), served), (("--target", "proxmox"), iso), (apart, iso)):
        for name in ("out", "pki"):
            shutil.rmtree(tmp_path / name, ignore_errors=True)
        assert Run("build", "smallest.yaml", *first, cwd=tmp_path).status == 0
        before = tree(tmp_path / "out/small")
        added = Run("build", "smallest.yaml", *second, cwd=tmp_path)
        assert added.status == 0, added.err
        after = tree(tmp_path / "out/small")
        assert before.keys() < after.keys()
        assert {name for name in before if before[name] != after[name]} == {"manifest.json"}
        assert Run("check", "out", cwd=tmp_path).status == 0
        # Later commands repeat both targets.
        assert "nothing" in Run("diff", "smallest.yaml", cwd=tmp_path).out
        assert Run("build", "smallest.yaml", cwd=tmp_path).status == 0
        assert after.keys() <= tree(tmp_path / "out/small").keys()


@pytest.mark.slow
def test_an_unselected_target_is_removed_with_force(tmp_path):
    """If the spec names the targets, files and folders of others are removed."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    both = ["build", "smallest.yaml", "--target", "nocloud-iso", "--target", "nocloud-dir"]
    assert Run(*both, cwd=tmp_path).status == 0
    with (tmp_path / "smallest.yaml").open("a") as spec:
        spec.write("targets: [nocloud-iso]\n")
    before = tree(tmp_path / "out")
    refused = Run("build", "smallest.yaml", cwd=tmp_path)
    assert refused.status == 1
    assert re.search(r"remove \d+ files", refused.err)
    assert tree(tmp_path / "out") == before
    forced = Run("build", "smallest.yaml", "--force", cwd=tmp_path)
    assert forced.status == 0
    assert not (tmp_path / "out/small/nocloud-dir").exists()
    assert Run("check", "out", cwd=tmp_path).status == 0


def replace_key(base: Path) -> None:
    keys = sorted(base.glob("members/*/keys/server-key.pem"))
    keys[0].write_bytes(keys[1].read_bytes())


def embed_key(base: Path) -> None:
    """Add the private key to user-data, as a faulty template could."""
    member = sorted((base / "members").iterdir())[0]
    document = yaml.safe_load((member / "user-data").read_text())
    document["write_files"].append(
        {
            "path": "/etc/etcd/server-key.pem",
            "content": (member / "keys/server-key.pem").read_text(),
        }
    )
    (member / "user-data").write_text("#cloud-config\n" + yaml.safe_dump(document))


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("damage", "expected"),
    [(replace_key, "private key"), (embed_key, "server-key.pem")],
)
def test_check_finds_misplaced_keys(damage, expected, tmp_path):
    """A key of another member, or one in user-data, is reported."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    assert Run("build", "smallest.yaml", "--secrets", "external", cwd=tmp_path).status == 0
    damage(tmp_path / "out/small")
    run = Run("check", "out", cwd=tmp_path)
    assert run.status == 1
    assert expected in run.err
    assert KEY not in run.err


def test_extra_user_data_cannot_replace_a_required_file(tmp_path):
    """The file would overwrite one that first boot needs. The error names the setting."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    with (tmp_path / "smallest.yaml").open("a") as spec:
        spec.write("extra_user_data: {write_files: [{path: /etc/default/etcd, content: x}]}\n")
    run = Run("check", "smallest.yaml", cwd=tmp_path)
    assert run.status == 1
    assert "extra_user_data.write_files[0]: /etc/default/etcd" in run.err


@pytest.mark.parametrize(("share", "severity"), [(0.8, None), (0.95, "warning"), (1.01, "error")])
def test_size_limit(share, severity):
    """A payload above the limit is an error, and one close to it a warning."""
    node = documents("icc-etcd")
    limit = SizeLimit(bytes=10_000, counted_data="user-data")
    target = replace(load_target("nocloud-dir"), limit=limit)
    problems = list(check_size(target, node, Payload(files={}, counted_size=int(share * 10_000))))
    assert [str(problem.severity) for problem in problems] == ([severity] if severity else [])
    for problem in problems:
        assert "/usr/local/lib/imagegen/firstboot" in problem.what
        assert "/usr/local/lib/imagegen/seed.sh" in problem.what
        assert "10,000" in problem.what
        assert problem.hint


@pytest.mark.parametrize("version", VERSIONS)
def test_cloud_init_reads_the_served_folder(version, tmp_path):
    """cloud-init's NoCloud code reads the folder and accepts the URL in boot-arguments."""
    node = documents("smallest")
    packaged = load_target("nocloud-dir").package(node, PayloadOptions(seed_url=URL))
    for name, data in packaged.files.items():
        path = tmp_path / Path(name).relative_to("nocloud-dir")
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(data)
    folder = tmp_path / node.member.name
    result = run_in(
        version,
        f"""
meta, user, vendor = util.read_seeded({f"file://{folder}/"!r})[:3]
result = [meta, merged(user), (vendor or b"").decode()]
""",
    )
    assert result[0]["instance-id"] == node.member.instance_id
    assert result[1] == yaml.safe_load(node.user_data)
    assert result[2] == ""
    arguments = (folder / "boot-arguments").read_text()
    assert f"ds=nocloud;s={URL}/{node.member.name}/" in arguments
    assert (folder / "network-config").read_bytes() == b""
    code = """
from cloudinit.sources.DataSourceNoCloud import parse_cmdline_data
result = {}
parse_cmdline_data("ds=nocloud", result, "root=/dev/vda ds=nocloud;s=%s/a/ quiet")
"""
    assert run_in(version, code % URL)["seedfrom"] == f"{URL}/a/"


def test_a_static_network_cannot_be_downloaded(tmp_path):
    """The machine needs the network before it can download its configuration."""
    shutil.copy(EXAMPLES / "icc-etcd.yaml", tmp_path)
    run = Run("build", "icc-etcd.yaml", *get_flags("nocloud-dir"), cwd=tmp_path)
    assert run.status == 1
    assert "icc-etcd-1: target nocloud-dir: " in run.err
    assert not (tmp_path / "out").exists()
    without_url = Run("build", "icc-etcd.yaml", "--target", "nocloud-dir", cwd=tmp_path)
    assert without_url.status == 0
    config = tmp_path / "out/icc-etcd/nocloud-dir/icc-etcd-1/network-config"
    assert yaml.safe_load(config.read_text())["version"] == 1


@pytest.mark.parametrize("encoding", Encoding)
def test_encodings_can_be_decoded(encoding):
    """Standard programs decode each encoding, and the output is reproducible."""
    data = os.urandom(1000)
    packed = encode_document(data, encoding)
    assert packed == encode_document(data, encoding)
    pipes = {"base64": ["base64", "-d"], "gzip": ["gzip", "-d"]}
    for part in reversed(str(encoding).split("+")):
        if part in pipes:
            packed = subprocess.run(
                pipes[part], input=packed, capture_output=True, check=True
            ).stdout
    assert packed == data


@pytest.mark.slow
def test_the_key_iso_has_the_expected_keys_and_label(tmp_path):
    """Any ISO reader finds the keys. The label is the one in user-data."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    assert Run("build", "smallest.yaml", "--secrets", "split", cwd=tmp_path).status == 0
    for disk in (tmp_path / "out").rglob("keys.iso"):
        config = yaml.safe_load((disk.parent / "user-data").read_text())
        files = {file["path"]: file["content"] for file in config["write_files"]}
        seed = read_seed(disk.read_bytes())
        assert seed.label == json.loads(files["/etc/imagegen/member.json"])["keys"]["disk"]
        label = subprocess.run(
            [require_program("blkid"), "-p", "-o", "value", "-s", "LABEL", disk],
            capture_output=True, text=True, check=True,
        )  # fmt: skip
        assert label.stdout.strip() == seed.label
        for name in ("server", "peer"):
            public = ["openssl", "pkey", "-pubout"]
            key = seed.find(f"{name}-key.pem").content
            of_key = subprocess.run(public, input=key, capture_output=True, check=True).stdout
            of_certificate = subprocess.run(
                ["openssl", "x509", "-pubkey", "-noout"],
                input=files[f"/etc/etcd/{name}.pem"].encode(), capture_output=True, check=True,
            ).stdout  # fmt: skip
            assert of_key == of_certificate


@pytest.mark.parametrize("whose", ["the cluster's", "a member's"])
def test_a_manifest_cannot_refer_to_files_elsewhere(tmp_path, whose):
    """A build deletes obsolete files that the manifest lists, but only in its own directory."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    assert Run("build", "smallest.yaml", cwd=tmp_path).status == 0
    (tmp_path / "precious").write_text("mine")
    manifest = tmp_path / "out/small/manifest.json"
    document = json.loads(manifest.read_text())
    entry = document if whose == "the cluster's" else document["members"][0]
    entry["files"]["../../precious"] = {"sha256": "x"}
    manifest.write_text(json.dumps(document))
    run = Run("build", "smallest.yaml", "--force", cwd=tmp_path)
    assert run.status == 1
    assert "manifest.json: " in run.err
    assert (tmp_path / "precious").read_text() == "mine"
