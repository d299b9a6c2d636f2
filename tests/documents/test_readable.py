"""An administrator can read user-data."""

import re
import subprocess
from itertools import pairwise

import pytest
import yaml

from imagegen.documents import guest
from tests.conftest import require_program
from tests.documents.rendered import RENDERED, built, documents, files_in


def test_certificates_settings_and_commands_precede_the_program():
    user_data = documents("icc-etcd").user_data
    text, program = user_data.split(f"  - path: {guest.PROGRAM}\n")
    assert text.count("-----BEGIN ") == 3
    assert "ETCD_NAME=icc-etcd-1" in text
    assert re.search("apt-get install .* etcd-server etcd-client", text)
    assert "apt-mark hold etcd-server" in text
    assert {"daemon-reload", "enable", "start", "status"} <= {*re.findall(r"systemctl (\S+)", text)}
    assert list(yaml.safe_load(user_data))[-3:] == ["bootcmd", "runcmd", "write_files"]
    assert "- path:" not in program
    job = [guest.ETCD_DEFAULTS, guest.INSTALL_SCRIPT, guest.START_SCRIPT]
    assert list(files_in(user_data))[3:6] == job
    assert "-----BEGIN CERTIFICATE-----" in "".join(text.splitlines()[:25])
    assert not any("encoding" in file for file in yaml.safe_load(user_data)["write_files"])
    assert '"""Turn a new machine into a healthy member' in program


@pytest.mark.parametrize("example", [*RENDERED, "icc-etcd-plain"])
def test_each_file_has_a_comment_and_no_defaults(example):
    lines = documents(example).user_data.partition("# The files of extra_user_data")[0].splitlines()
    above = [first for first, second in pairwise(lines) if second.startswith("  - path: ")]
    assert above
    assert all(line.startswith("  # ") for line in above)
    assert not [line for line in lines if re.match(' *(owner: .?root|permissions: "0644)', line)]


@pytest.mark.parametrize("example", RENDERED)
@pytest.mark.programs
def test_commands_are_short_and_pass_shellcheck(example):
    user_data = documents(example).user_data
    files = files_in(user_data)
    scripts = [
        files[path]["content"]
        for path in (guest.INSTALL_SCRIPT, guest.START_SCRIPT, guest.SEED_SCRIPT)
    ]
    text = "".join((yaml.safe_load(user_data)["bootcmd"][0], *scripts))
    assert max(map(len, text.splitlines())) < 120
    shellcheck = (require_program("shellcheck"), "--shell=sh", "--severity=warning", "-")
    subprocess.run(shellcheck, input=text, text=True, check=True)


def test_a_release_shows_its_url_digest_and_destination():
    release = built("release")[0].spec.install.release
    script = files_in(documents("release").user_data)[guest.INSTALL_SCRIPT]["content"]
    words = (release.get_url("amd64"), release.sha256["amd64"], f"/opt/etcd/{release.version}")
    assert " \\ ".join(words) in " ".join(script.split())
