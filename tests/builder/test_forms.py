"""Each payload has every safeguard and fits its platform, or the build says what to change."""

import base64
import gzip
import hashlib
import re
from dataclasses import replace
from functools import cache
from itertools import product

import pytest

import imagegen
from imagegen.base.problems import Severity
from imagegen.base.yaml import load_trusted_yaml
from imagegen.builder.member_packager import MemberPackager
from imagegen.documents import guest
from imagegen.documents.contents import Sources
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from imagegen.session.options import Options
from imagegen.specification.secrets import Secrets
from imagegen.targets.limits import TOO_LARGE, fits
from imagegen.targets.target import list_targets, load_target
from imagegen.targets.terraform import read_field
from tests.builder.sized_specs import EMBED, LARGE, SMALL, build, make_rsa_ssh_key, pad
from tests.conftest import EXAMPLES, NOW, ROOT, make_cluster
from tests.documents.rendered import files_in
from tests.helpers.command import Run, append, edit
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section

PLAIN, RELEASE = "first_boot: plain\n", install_section("3.6.18")
SITE = "data_disk: {device: /dev/sdg}\nextra_user_data: {packages: [jq], runcmd: [echo hello]}\n"
SPECS = {
    "small": SMALL,
    "site": SMALL + SITE,
    "release": SMALL + RELEASE,
    "plain": SMALL + PLAIN,
    "plain release": SMALL + PLAIN + RELEASE,
    "production": LARGE,
    "largest": LARGE + RELEASE + "pki: {algorithm: rsa-2048}\n",
}
NEED_FIRST_BOOT_PROGRAM = ("existing", "vsphere")
READABLE, BESIDE, SHORTENED = "readable", "beside the keys", "without comments"


def read(folder, name):
    return (folder / "out/demo/members/demo-1" / name).read_bytes()


def identify_form(user_data: str) -> str:
    if not (program := files_in(user_data).get(guest.PROGRAM)):
        return BESIDE
    return READABLE if '"""Turn a new machine' in program["content"] else SHORTENED


@cache
def make_sources(name: str) -> Sources:
    cluster = replace(make_cluster(SPECS[name]), backup_secrets={"password_file": "a\n"})
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    return Sources(cluster=cluster, member=cluster.members[0], pki=pki, templates=Templates())


def pack(name: str, target: str, secrets: Secrets | None):
    """Return a member's package, and the errors about its size."""
    packager = MemberPackager(make_sources(name), Options(now=NOW, secrets=secrets))
    package = packager.package(load_target(target), secrets or load_target(target).secrets)
    problems = packager.check_size(package)
    return package, [problem for problem in problems if problem.severity is Severity.ERROR]


MATRIX = [
    (target, name)
    for target, name in product(list_targets(), SPECS)
    if not ("plain" in name and target in NEED_FIRST_BOOT_PROGRAM)
]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("target", "name"), MATRIX)
def test_a_payload_has_every_safeguard_and_fits_or_is_refused(name, target):
    is_plain = "plain" in name
    for secrets in [Secrets.EMBED] if is_plain else [None, *Secrets]:
        package, errors = pack(name, target, secrets)
        if errors:
            assert (secrets, is_plain) == (Secrets.EMBED, False)
            [size] = re.findall(r"^build with --secrets split: ([\d,]+) bytes;", errors[0].hint)
            package, errors = pack(name, target, Secrets.SPLIT)
            assert package.payload.counted_size == int(size.replace(",", ""))
        assert fits(package.target, package.payload)
        documents = package.documents
        config = load_trusted_yaml(documents.user_data)
        encoded = {file["path"] for file in config["write_files"] if "encoding" in file}
        assert encoded <= {documents.cluster.crl_path}  # etcd reads CRLs only as DER
        files = {file["path"]: file["content"] for file in config["write_files"]}
        assert {guest.SEED_SCRIPT, guest.SEED_DROPIN, guest.ETCD_DROPIN} <= files.keys()
        assert (guest.PURGE_GUARD in files) == ("release" in name or name == "largest")
        assert guest.SEED_SCRIPT in config["bootcmd"][0]
        assert is_plain or (guest.PROGRAM in files) != ("program-firstboot" in documents.programs)
        assert not (secrets == documents.secrets == Secrets.EMBED and documents.programs)
        for text in documents.programs.values():
            assert hashlib.sha256(text.encode()).hexdigest() in files[guest.CONFIG]


@pytest.mark.parametrize(
    ("name", "target", "secrets", "form"),
    [
        ("largest", "nocloud-iso", None, READABLE),
        ("small", "vsphere", None, READABLE),
        ("small", "generic", None, READABLE),
        ("small", "terraform", Secrets.EMBED, READABLE),
        ("small", "terraform", None, BESIDE),
        ("small", "ec2", Secrets.EXTERNAL, BESIDE),
        ("small", "azure", None, BESIDE),
        ("small", "nutanix", None, SHORTENED),
        ("production", "nutanix", None, BESIDE),
    ],
)
def test_the_first_form_that_fits_is_chosen(name, target, secrets, form):
    package, _ = pack(name, target, secrets)
    assert identify_form(package.documents.user_data) == form


@pytest.mark.parametrize("target", NEED_FIRST_BOOT_PROGRAM)
def test_a_plain_seed_is_refused_where_the_target_needs_the_program(target, tmp_path):
    run = build(tmp_path, SMALL + PLAIN, "--target", target)
    assert (run.status, "hint: set first_boot to guarded" in run.err) == (1, True)


def test_the_spec_of_init_fits_one_document_on_most_clouds(tmp_path):
    (tmp_path / "key.pub").write_text(make_rsa_ssh_key(3072))
    init = "init --cluster demo --members 3 --first-address 10.240.0.11 --ssh-key key.pub"
    assert Run(*init.split(), cwd=tmp_path).status == 0
    targets = [f"--target={name}" for name in ("nutanix", "hetzner", "oci", "cloudstack", "azure")]
    run = Run("build", "cluster.yaml", *targets, *EMBED, cwd=tmp_path)
    assert run.status == 0, run.err


def test_shortened_programs_keep_their_names_and_the_rest_its_comments():
    package, _ = pack("small", "hetzner", Secrets.EMBED)
    text, program = package.documents.user_data.split("#!/usr/bin/python3 -I\n")
    readable = pack("small", "nocloud-iso", None)[0].documents.user_data
    assert readable.startswith(text)
    assert "def start_check(config,progress):" in program


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("more", "flags", "old", "new"),
    [
        ("", EMBED, "", ""),
        ("secrets: embed\n", EMBED[2:], "secrets: embed", "secrets: split"),
        (PLAIN + pad(11_000), EMBED, PLAIN, ""),
    ],
    ids=["option", "setting", "plain"],
)
def test_the_first_hint_of_a_refusal_works(more, flags, old, new, tmp_path):
    refused = build(tmp_path, SMALL + more, "--target", "ec2", *flags)
    assert (refused.status, TOO_LARGE in list_kinds(refused.err)) == (1, True)
    [hint] = re.findall(r"hint: ([^;]*): [\d,]+ bytes", refused.err)
    assert old.strip() in hint or new in hint
    options = re.findall(r"--secrets|split$", hint)
    run = build(tmp_path, (SMALL + more).replace(old, new), "--target", "ec2", *options)
    assert run.status == 0, run.err
    assert Run("build", "c.yaml", "--force", cwd=tmp_path).status == 0


def test_the_hint_to_choose_another_target_works_after_a_build(tmp_path):
    build(tmp_path, SMALL, "--target", "linode")
    grown = SMALL + pad(20_000)
    refused = build(tmp_path, grown, "--force")
    [option] = re.findall(r"build with (--.*), and choose a target without a limit", refused.err)
    assert build(tmp_path, grown, "--force", *option.split(), "--target", "qemu").status == 0


def test_the_hint_for_uncompressed_output_is_to_compress_it(tmp_path):
    flags = ("--target", "generic", "--limit", "32768", "--encoding")
    assert "use --encoding gzip or gzip+base64" in build(tmp_path, SMALL, *flags, "base64").err
    assert build(tmp_path, SMALL, *flags, "gzip+base64").status == 0


@pytest.fixture
def outgrown(simulated):
    """Return a running cluster whose payloads have outgrown their limit."""
    targets = ("--target", "generic", "--target", "terraform", "--encoding", "gzip")
    simulated.imagegen("build", "cluster.yaml", "--force", *targets, "--limit", "16384")
    append(simulated.path, pad(9000))
    return simulated


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["build cluster.yaml --refresh", "snapshot restore cluster.yaml a.db --ssh --yes"]
)
def test_size_does_not_stop_a_running_cluster(outgrown, command):
    outgrown.imagegen("snapshot", "save", "cluster.yaml", "a.db")
    done = outgrown.try_imagegen(*command.split())
    assert (done.returncode, TOO_LARGE in list_kinds(done.stderr)) == (0, True), done.stderr
    assert "build with --limit" not in done.stderr
    assert not list(outgrown.folder.glob("out/*/members/*/generic/*"))
    # Terraform would destroy the machines that the module lacks.
    assert len(list(outgrown.folder.glob("out/*/terraform/*.tf.json"))) == 3
    for check in ("status cluster.yaml", "diff cluster.yaml --exit-code", "check out"):
        outgrown.imagegen(*check.split())


def test_size_stops_a_seed_for_a_new_machine(outgrown):
    edit(outgrown.path, "members:\n", "members:\n  - {name: d, address: 192.0.2.14}\n")
    for command in ("member add cluster.yaml d", "check cluster.yaml"):
        done = outgrown.try_imagegen(*command.split())
        assert (done.returncode, TOO_LARGE in list_kinds(done.stderr)) == (1, True), done.stderr


def test_build_seeds_never_returns_a_payload_that_is_too_large(outgrown):
    with pytest.raises(imagegen.ImagegenError, match="the limit is 16,384"):
        imagegen.build_seeds(
            outgrown.path, replace(outgrown.options, refresh=True), target="generic"
        )


def test_size_does_not_stop_a_build_without_a_stated_limit(tmp_path):
    run = build(tmp_path, SMALL + pad(20_000), "--target", "terraform")
    assert (run.status, "too large for aws_instance" in run.err) == (0, True)


@pytest.mark.parametrize(
    ("flags", "form"),
    [((), BESIDE), (EMBED, READABLE), ((*EMBED, "--limit", "24000"), SHORTENED)],
)
def test_render_prints_the_payload_of_target_generic(flags, form, tmp_path):
    build(tmp_path, SMALL, "--target", "generic", "--encoding", "gzip", *flags)
    payload = read(tmp_path, "generic/user-data.gz")
    assert identify_form(gzip.decompress(payload).decode()) == form
    rendered = Run("render", "c.yaml", "--member", "demo-1", "--encoding", "gzip", cwd=tmp_path)
    assert rendered.data == payload
    assert ("member send-keys" in rendered.err) == (form == BESIDE)


def test_render_reports_a_result_that_is_too_large_for_ec2(tmp_path):
    (tmp_path / "cluster.yaml").write_text(SMALL + pad(20_000))
    run = Run("render", "--preview", "--encoding", "gzip+base64", cwd=tmp_path)
    assert (run.status, "too large for EC2" in run.err) == (0, True)


def test_a_preview_has_the_size_and_digest_of_each_program(tmp_path):
    build(tmp_path, LARGE)
    preview = files_in(Run("render", "c.yaml", "--preview", cwd=tmp_path).out)
    built = files_in(read(tmp_path, "user-data").decode())
    for path in guest.SEPARATE_PROGRAMS:
        data, name = built[path]["content"].encode(), path.rpartition("/")[2]
        digest = hashlib.sha256(data).hexdigest()
        assert preview[path]["content"] == f"({name}: {len(data):,} bytes, SHA-256 {digest})"


def test_the_store_keeps_only_the_digest_of_a_program(tmp_path):
    build(tmp_path, LARGE)
    assert "def main(" not in (tmp_path / "pki/demo/build.json").read_text()


def read_terraform_payload(folder) -> bytes:
    module = (folder / "out/demo/terraform/demo-1.tf.json").read_bytes()
    return base64.b64decode(read_field(module, "user_data_base64"))


def test_the_example_for_hypervisors_sends_the_readable_form(tmp_path):
    spec = (EXAMPLES / "terraform/hypervisor.yaml").read_text()
    [options] = re.findall("imagegen build cluster.yaml (.*)", spec)
    run = build(tmp_path, spec + SITE, *options.split())
    assert gzip.decompress(read_terraform_payload(tmp_path)) == read(tmp_path, "user-data")
    assert "too large" not in run.err


def test_the_manuals_command_for_terraform_fits_aws(tmp_path):
    page = (ROOT / "docs/terraform.md").read_text()
    options = re.search(r"\$ imagegen build cluster.yaml(.*)", page)[1].split()
    spec = (EXAMPLES / "terraform/cluster.yaml").read_text() + SITE
    for flags in (options, ["--force", "--forget", "limit"]):
        assert build(tmp_path, spec, *flags).status == 0
        sent = read_terraform_payload(tmp_path)
        assert len(sent) <= 16_384
        assert guest.SEED_SCRIPT in files_in(gzip.decompress(sent).decode())
