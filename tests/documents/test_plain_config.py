"""Test imagegen.documents.plain_config: user-data without the first-boot program."""

import gzip
import subprocess
from statistics import mean

import pytest
import yaml

from imagegen.base.problems import ImagegenError
from imagegen.documents import guest
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from tests.conftest import NOW, make_cluster, require_program
from tests.documents.rendered import documents, files_in
from tests.helpers.cloud_init import RELEASES
from tests.helpers.command import Run

THREE = """
cluster: c
first_boot: plain
members:
  - {name: a, address: 10.0.0.1}
  - {name: b, address: 10.0.0.2}
  - {name: c, address: 10.0.0.3}
"""
RELEASE = f"""
install:
  mode: release
  extra_packages: [chrony=4.6.1-3]
  apt: {{proxy: "http://10.0.0.9:3142"}}
  release: {{version: "3.6.17", sha256: {{amd64: "{"a" * 64}", arm64: "{"b" * 64}"}}}}
"""
EXTRA = """
etcd:
  wal_directory: /var/lib/etcd/wal
  settings:
    ETCD_AUTH_TOKEN: jwt,pub-key=/etc/j.pub,priv-key=/etc/j.key,sign-method=RS256
extra_user_data:
  packages: [htop, [tmux, "3"]]
  package_upgrade: true
  write_files:
    - {path: /etc/j.pub, content: p}
    - {path: /etc/j.key, permissions: "0600", content: k}
  runcmd: [touch /one, [touch, /two]]
"""


def render(text: str, secrets: str = "embed") -> str:
    """Return the first member's user-data."""
    cluster = make_cluster(text)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    return render_node(cluster, cluster.members[0], pki, Templates(), secrets=secrets).user_data


def test_user_data_is_short(tmp_path):
    """Measure the whole file that a build writes. A third of it is the script for later seeds."""
    for name in "abcde":
        (folder := tmp_path / name).mkdir()
        (folder / "cluster.yaml").write_text(THREE)
        assert Run("build", cwd=folder).status == 0
    files = [path.read_bytes() for path in tmp_path.glob("*/out/*/members/*/user-data")]
    assert max(len(user_data.splitlines()) for user_data in files) <= 334
    assert max(map(len, files)) <= 15_200
    # The random keys move one file's compressed size by up to 15 bytes in each direction.
    assert mean(len(gzip.compress(user_data)) for user_data in files) <= 6_000


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
@pytest.mark.parametrize("text", [THREE, THREE + RELEASE + EXTRA], ids=["packages", "release"])
def test_cloud_inits_own_schema(version, text, tmp_path):
    program = require_program(f"cloud-init-{version}")
    path = tmp_path / "user-data"
    path.write_text(render(text))
    run = subprocess.run(
        [program, "schema", "--config-file", str(path), "--annotate"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    output = run.stdout + run.stderr
    assert run.returncode == 0, output[-2000:]
    assert "Valid" in output
    assert "eprecat" not in output


def test_etcd_starts_only_with_its_private_key():
    """Write the key that etcd waits for after all other files, as user etcd."""
    files = files_in(documents("icc-etcd-plain").user_data)
    *_, (key, last) = sorted(files.items(), key=lambda item: "defer" in item[1])
    assert (last["defer"], last["owner"], last["permissions"]) == (True, "etcd:etcd", "0400")
    dropin = files["/etc/systemd/system/etcd.service.d/10-imagegen.conf"]["content"]
    assert f"ConditionPathExists={key}\n" in dropin


def test_members_do_not_get_anything_of_the_program():
    for text in (THREE, THREE + RELEASE):
        own = {path for path in files_in(render(text)) if "/imagegen/" in path}
        assert (own, "firstboot" in render(text)) == ({guest.SEED_SCRIPT}, False)


def test_own_cloud_config_is_merged():
    """Install the packages of both, and let the operator's commands continue after an error."""
    config = yaml.safe_load(render(THREE + EXTRA))
    assert config["packages"] == ["etcd-server", "etcd-client", "htop", ["tmux", "3"]]
    assert config["package_upgrade"] is True
    assert config["write_files"][-1]["path"] == "/etc/j.key"
    assert config["runcmd"][-2:] == ["touch /one", ["touch", "/two"]]
    assert "chown etcd: /etc/j.key" in config["runcmd"]
    own = yaml.safe_load(render(THREE + RELEASE + EXTRA))
    assert own["packages"] == [["chrony", "4.6.1-3"], "htop", ["tmux", "3"]]
    assert own["runcmd"][-3] == "set +e"


@pytest.mark.parametrize("feature", ["split", "external"])
def test_keys_must_be_in_user_data(feature):
    """Name the reason if a target or an option selects another way."""
    with pytest.raises(ImagegenError, match=f"secrets: {feature}.*program, which"):
        render(THREE, secrets=feature)
