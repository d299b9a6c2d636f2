"""Check that each SSH key of the spec can log in."""

from collections.abc import Iterator
from itertools import chain

from imagegen.on_member.common.authorized_keys import parse_keys
from imagegen.specification.key_lines import find_key_fault
from imagegen.specification.partial_spec import (
    PartialSpec,
    SettingProblem,
    create_new_cluster_error,
)


def check_ssh_keys(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Refuse seeds with a line that sshd or cloud-init would ignore without a message."""
    lines = chain(
        spec.iterate(str, "ssh_authorized_keys", int),
        spec.iterate(str, "users", int, "ssh_authorized_keys", int),
    )
    for path, line in lines:
        for fault in filter(None, map(find_key_fault, parse_keys([line]))):
            yield create_new_cluster_error(path, f"cannot log in, because {fault.what}", fault.hint)
