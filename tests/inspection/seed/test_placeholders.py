"""Templates that were not filled in."""

import pytest

from tests.inspection.seed.seeds import assert_warning, cloud_config, inspect


@pytest.mark.parametrize(
    "values",
    [
        {"hostname": "${name}"},
        {"hostname": "$NAME"},
        {"fqdn": "{{ name }}.example.org"},
        {"users": [{"name": "ops", "ssh_authorized_keys": ["${ssh_key}"]}]},
        {"timezone": "<%= zone %>"},
    ],
)
def test_a_placeholder_causes_a_warning(values: dict[str, object]) -> None:
    assert_warning(inspect(cloud_config(**values)), "placeholder", "seed.iso/user-data:")


def test_meta_data_is_checked_too() -> None:
    assert_warning(inspect(meta_data=b"instance-id: ${id}\n"), "instance-id has a placeholder")


def test_text_that_the_machine_expands_is_left_alone() -> None:
    user_data = cloud_config(
        runcmd=["echo ${HOME}"],
        write_files=[{"path": "/a", "content": "{{ .Name }}"}],
        final_message="up after ${UPTIME}",
        apt={"sources": {"a": {"source": "deb http://a ${RELEASE} main"}}},
        password="$6$salt$hash",
    )
    assert not inspect(user_data).problems
