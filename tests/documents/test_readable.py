"""An administrator can read user-data, and its compact form still fits where 0.4.0 did."""

from __future__ import annotations

import re
import subprocess
from itertools import pairwise

import pytest
import yaml

from imagegen.documents import guest
from imagegen.documents.node_documents import Safeguards
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.media.encodings import Encoding, encode_document
from imagegen.pki.issue import issue_pki
from tests.conftest import EXAMPLES, NOW, make_cluster, require_program
from tests.documents.rendered import RENDERED, built, documents, files_in
from tests.helpers.command import Run, spec_of


def test_certificates_settings_and_commands_precede_the_program():
    user_data = documents("icc-etcd").user_data
    text, program = user_data.split(f"  - path: {guest.PROGRAM}\n")
    assert text.count("-----BEGIN ") == 3
    assert "ETCD_NAME=icc-etcd-1" in text
    assert re.search("apt-get install .* etcd-server etcd-client", text)
    assert "apt-mark hold etcd-server" in text
    assert {"daemon-reload", "enable", "start", "status"} <= {*re.findall(r"systemctl (\S+)", text)}
    assert len(program.splitlines()) == 3
    assert len(user_data) < 48_000


@pytest.mark.parametrize("example", [*RENDERED, "icc-etcd-plain"])
def test_each_file_has_a_comment_and_no_defaults(example):
    lines = documents(example).user_data.splitlines()
    above = [first for first, second in pairwise(lines) if second.startswith("  - path: ")]
    assert above
    assert all(line.startswith("  # ") for line in above)
    assert not [line for line in lines if re.match(' *(owner: .?root|permissions: "0644)', line)]


@pytest.mark.parametrize("example", RENDERED)
@pytest.mark.programs
def test_commands_are_short_and_pass_shellcheck(example):
    user_data = documents(example).user_data
    files = files_in(user_data)
    scripts = [files[path]["content"] for path in (guest.INSTALL_SCRIPT, guest.START_SCRIPT)]
    text = "".join((yaml.safe_load(user_data)["bootcmd"][0], *scripts))
    assert max(map(len, text.splitlines())) < 120
    shellcheck = (require_program("shellcheck"), "--shell=sh", "--severity=warning", "-")
    subprocess.run(shellcheck, input=text, text=True, check=True)


def test_a_release_shows_its_url_digest_and_destination():
    release = built("release")[0].spec.install.release
    script = files_in(documents("release").user_data)[guest.INSTALL_SCRIPT]["content"]
    words = (release.get_url("amd64"), release.sha256["amd64"], f"/opt/etcd/{release.version}")
    assert " \\ ".join(words) in " ".join(script.split())


@pytest.mark.parametrize(
    ("document", "is_real"),
    [
        ("user-data", True),
        ("gce/user-data", True),
        ("generic/user-data", False),
        ("ec2/user-data.gz", False),
    ],
)
def test_only_a_tight_or_unknown_limit_shortens_the_program(document, is_real, tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c") + "targets: [ec2, gce, generic]\n")
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
    folder = tmp_path / "out/c/members/c-1"
    [command] = re.findall("source: imagegen (.*)", (folder / "user-data").read_text())
    program = Run(*command.replace("user-data", document).split(), cwd=folder).out
    assert program.startswith("#!")
    assert ('"""Turn a new machine into a healthy member' in program) is is_real


@pytest.mark.parametrize(
    ("example", "more", "plain", "compressed"),
    [
        ("smallest", "", 25_832, 16_027),
        ("smallest", "install: {mode: preinstalled}", 25_122, 15_475),
        ("smallest", "renewal: {}", 37_639, 22_769),
        ("release", "", 29_136, 17_623),
        ("hardened", "", 29_738, 17_919),
    ],
)
def test_the_compact_form_is_not_larger_than_the_seeds_of_0_4_0(example, more, plain, compressed):
    """Otherwise a seed that was one document could need a second one."""
    # The example `release` did not have this section in 0.4.0.
    spec = (EXAMPLES / f"{example}.yaml").read_text().replace("etcd:\n  auto_compaction: 1h\n", "")
    cluster = make_cluster(spec + more)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    node = render_node(
        cluster,
        cluster.members[0],
        pki,
        Templates(),
        secrets="split",
        compact=True,
        safeguards=Safeguards.ESSENTIAL,
    )
    assert len(node.user_data) <= plain
    assert len(encode_document(node.user_data.encode(), Encoding.GZIP)) <= compressed


@pytest.mark.parametrize(
    ("more", "separate_programs", "size"),
    [
        ("", False, 14_700),
        ("after_boot: scrub", False, 14_897),
        ("domain: a.org\nextra_user_data: {runcmd: [a], mounts: [[a, /srv]]}", False, 15_019),
        ("domain: a.org\nextra_user_data: {mounts: [[a, /srv]]}", True, 7_803),
        ("first_boot: plain", False, 2_825),
    ],
)
def test_the_smallest_form_is_not_larger_than_the_seeds_of_0_6_0(more, separate_programs, size):
    """Otherwise a spec could stop building for EC2. Random keys change a size by a few bytes."""
    cluster = make_cluster(spec_of("c") + more)
    node = render_node(
        cluster,
        cluster.members[0],
        issue_pki(cluster, stored=None, now=NOW).pki,
        Templates(),
        secrets="split" if separate_programs else "embed",
        separate_programs=separate_programs,
        compact=True,
        safeguards=Safeguards.NONE,
    )
    assert len(encode_document(node.user_data.encode(), Encoding.GZIP)) <= size + 20
