"""What other tools write, and what people paste, is read or named exactly."""

import pytest

from imagegen import ImagegenError, load_spec
from tests.conftest import NOW
from tests.helpers.command import Run

SPEC = "cluster: c\nmembers: [{name: first, address: 192.0.2.11}]\n"
BASE = "extra_user_data: [base.yaml]\n"


def load(folder, settings, base=""):
    (folder / "base.yaml").write_text(base)
    (folder / "cluster.yaml").write_text(SPEC + settings)
    return load_spec(str(folder / "cluster.yaml"), now=NOW)


@pytest.mark.parametrize(
    ("base", "fault"),
    [
        ("```yaml\n#cloud-config\npackages: [jq]\n```\n", "Markdown code fence"),
        ("#cloud-config\ntimezone:\xa0UTC\npackages: [jq]\n", "(?i)no-break space"),
    ],
)
def test_a_pasted_base_file_gets_the_messages_of_a_spec(tmp_path, base, fault):
    with pytest.raises(ImagegenError, match=fault):
        load(tmp_path, BASE, base)


def test_the_hint_for_an_empty_file_ends_the_warning(tmp_path):
    [warning] = (item for item in load(tmp_path, BASE).warnings if "empty" in item.what)
    assert "#cloud-config" in warning.hint
    assert warning not in load(tmp_path, BASE, "#cloud-config\n# Local settings.\n").warnings


def test_an_empty_mapping_counts_as_an_empty_list(tmp_path):
    assert not load(tmp_path, BASE, "#cloud-config\nusers: {}\n").spec.extra_user_data["users"]


@pytest.mark.parametrize(
    "setting", ['settings: {ETCD_DISCOVERY_SRV: ""}', 'wal_directory: ""', 'auto_compaction: "0"']
)
def test_a_value_that_means_off_is_to_be_removed(tmp_path, setting):
    with pytest.raises(ImagegenError, match="remove this setting"):
        load(tmp_path, f"etcd: {{{setting}}}\n")


def test_a_placeholder_in_a_setting_of_etcd_is_filled_in(tmp_path):
    name = "ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_INSTANCE_ID"
    load(tmp_path, f"distribution: debian-13\netcd: {{settings: {{{name}: '${{imagegen.name}}'}}}}")
    assert f"{name}=first" in Run("render", "--preview", cwd=tmp_path).out.replace('"', "")


def test_an_empty_folder_leads_to_init(tmp_path):
    run = Run("build", cwd=tmp_path, env={"COLUMNS": "200"})
    assert (run.status, "imagegen init" in run.err) == (2, True)
