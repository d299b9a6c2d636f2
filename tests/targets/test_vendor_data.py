"""A platform's own cloud-config: what cloud-init keeps of it, and what the build reports."""

import json
import re
from typing import Any

import pytest
import yaml

from imagegen.targets.capabilities import VENDOR_CONFIG
from tests.conftest import EXAMPLES, ROOT
from tests.helpers.cloud_init import RELEASES, run_in
from tests.helpers.command import Run

VENDOR = {
    "bootcmd": ["vendor's bootcmd"],
    "runcmd": ["vendor's runcmd"],
    "write_files": [{"path": "/etc/vendor"}],
    "timezone": "Europe/Helsinki",
}
_MERGE = """
user_data, vendor_data = json.load(sys.stdin)
with tempfile.TemporaryDirectory() as folder:
    merged(user_data, folder)
    paths = helpers.Paths({"cloud_dir": folder, "run_dir": folder})
    os.symlink(folder + "/instances/i", paths.instance_link)
    path = paths.get_ipath_cur("vendor_cloud_config")
    util.write_file(path, vendor_data)
    result = helpers.ConfigMerger(paths).cfg, path.replace(folder, "/var/lib/cloud")
"""


def build_user_data(tmp_path, addition: str = "") -> str:
    """Return the user-data of a member on Hetzner."""
    (tmp_path / "spec.yaml").write_text((EXAMPLES / "smallest.yaml").read_text() + addition)
    Run("build", "spec.yaml", "--target", "hetzner", cwd=tmp_path)
    return min(tmp_path.glob("out/*/members/*/user-data")).read_text()


def merge(version: str, user_data: str) -> dict[str, Any]:
    """Return the configuration that cloud-init's modules get from user-data and VENDOR."""
    config, path = run_in(version, _MERGE, json.dumps([user_data, json.dumps(VENDOR)]).encode())
    assert path == VENDOR_CONFIG
    return dict(config)


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
@pytest.mark.parametrize("rules", ["", "merge_how: list(append)+dict(no_replace,recurse_list)\n"])
def test_user_data_cannot_keep_the_lists_of_vendor_data(version, rules, tmp_path):
    """If a release of cloud-init fails this test, the note and the manual are out of date."""
    config = merge(version, build_user_data(tmp_path) + rules)
    kept = [key for key in VENDOR if "vendor" in str(config[key]) or config[key] == VENDOR[key]]
    assert kept == ["timezone"]


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_the_example_in_the_manual_repeats_the_commands(version, tmp_path):
    section = (ROOT / "docs/platforms.md").read_text().partition("### Vendor-data")[2]
    example = re.findall(r"```yaml\n(.*?)```", section, re.DOTALL)[0]
    assert VENDOR_CONFIG in section
    config = merge(version, build_user_data(tmp_path, example))
    for key, commands in yaml.safe_load(example)["extra_user_data"].items():
        assert config[key][-len(commands) :] == commands
        assert len(config[key]) > len(commands)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("targets", "named"),
    [
        (["hetzner"], ["hetzner"]),
        (["openstack", "qemu", "hetzner"], ["hetzner", "openstack"]),
        (["ec2", "gce", "nocloud-iso"], []),
    ],
)
def test_one_note_names_the_platforms_with_vendor_data(targets, named, tmp_path):
    flags = [word for target in targets for word in ("--target", target)]
    stderr = Run("build", str(EXAMPLES / "smallest.yaml"), *flags, cwd=tmp_path).err
    notes = re.findall(r"^note: target (.*?): .*runcmd.*vendor-data", stderr, re.MULTILINE)
    assert [sorted(note.split(", ")) for note in notes] == ([named] if named else [])
    assert ("extra_user_data" in stderr) == bool(named)
