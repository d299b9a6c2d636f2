"""imagegen.builder.member_packager: the size of user-data is not a dead end."""

import base64
import gzip
import hashlib
from datetime import UTC, datetime

import pytest

from imagegen.documents import guest
from imagegen.inspection.member_documents import MemberDocuments
from imagegen.media.iso_reader import read_seed
from imagegen.targets.terraform import read_field
from tests.builder.sized_specs import BACKUP, LARGE, SMALL, build, make_noise
from tests.conftest import EXAMPLES
from tests.documents.rendered import RENDERED
from tests.helpers.command import Run
from tests.targets.packaging import USABLE_TARGETS

LIMITED = [name for name, target in USABLE_TARGETS.items() if target.limit]


@pytest.mark.slow
@pytest.mark.parametrize("target", LIMITED)
def test_the_largest_spec_fits_every_platform(target, tmp_path):
    run = build(tmp_path, LARGE, "--target", target)
    assert run.status == 0, run.err
    assert "the limit is" not in run.err
    assert "S3 bucket" not in run.err
    check = Run("check", "out", cwd=tmp_path)
    assert check.status == 0, check.err


@pytest.mark.sampled(1)
@pytest.mark.parametrize("secrets", ["split", "external"])
def test_user_data_has_the_digests_of_the_programs_next_to_the_keys(secrets, tmp_path):
    run = build(tmp_path, SMALL + BACKUP, "--target", "linode", "--secrets", secrets)
    assert "files named program-*" in run.err
    folder = tmp_path / "out/demo/members/demo-1"
    compressed = base64.b64decode((folder / "linode/user-data.gz.b64").read_text())
    assert len(compressed) <= 16_384
    member = MemberDocuments.read("linode", gzip.decompress(compressed))
    assert not list(member.find_problems(datetime.now(UTC)))
    beside = {path.name: path.read_bytes() for path in folder.glob("keys/*")}
    if secrets == "split":
        beside = {f.name: f.content for f in read_seed((folder / "keys.iso").read_bytes()).files}
    digests = {program["path"]: program["sha256"] for program in member.config["programs"]}
    assert digests == {
        path: hashlib.sha256(beside[guest.SEPARATE_PROGRAMS[path]]).hexdigest()
        for path in (guest.PROGRAM, guest.BACKUP_PROGRAM)
    }
    assert not digests.keys() & member.files.keys()


@pytest.mark.slow
def test_an_operator_who_asks_for_embedded_keys_gets_one_document_or_an_error(tmp_path):
    run = build(tmp_path, LARGE, "--target", "nutanix", "--secrets", "embed")
    assert run.status == 1
    assert "build with --secrets split" in run.err
    assert "Send imagegen's programs over SSH" in build(tmp_path, LARGE, "--target", "nutanix").out


@pytest.mark.slow
def test_the_terraform_module_fits_aws_without_a_limit(tmp_path):
    run = build(tmp_path, LARGE, "--target", "terraform")
    assert run.status == 0, run.err
    assert "user_data_base64 is too large" not in run.err
    module = (tmp_path / "out/demo/terraform/demo-1.tf.json").read_bytes()
    assert len(base64.b64decode(read_field(module, "user_data_base64"))) <= 16_384


def test_check_and_apply_report_a_seed_that_can_no_longer_be_built(tmp_path):
    """The target is not in the spec: the store remembers it."""
    assert build(tmp_path, SMALL, "--target", "hetzner").status == 0
    own_file = f"extra_user_data: {{write_files: [{{path: /a, content: {make_noise(30_000)}}}]}}\n"
    (tmp_path / "c.yaml").write_text(SMALL + own_file)
    check, apply = (Run(command, "c.yaml", cwd=tmp_path) for command in ("check", "apply"))
    assert (check.status, apply.status) == (1, 0)
    assert "error[payload-too-large]: demo-1: target hetzner: a seed cannot be built" in check.err
    assert "warning[payload-too-large]: demo-1: target hetzner: a seed cannot be built" in apply.err
    assert "remove extra_user_data" in apply.err


@pytest.mark.programs
@pytest.mark.parametrize("example", [*RENDERED, "icc-etcd-plain", "networks", "shared-address"])
def test_every_example_builds_for_every_platform(example, tmp_path):
    """A plain member can use only the platforms that take its keys in user-data."""
    targets = [
        f"--target={name}"
        for name, target in USABLE_TARGETS.items()
        if "plain" not in example or (target.secrets == "embed" and name != "existing")
        if (example, name) != ("networks", "config-drive")  # it cannot hold `network_config`
    ]
    run = Run("build", EXAMPLES / f"{example}.yaml", *targets, "--dry-run", cwd=tmp_path)
    assert run.status == 0, run.err
