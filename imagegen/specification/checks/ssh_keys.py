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
    options: dict[object, str] = {}
    for path, line in lines:
        for key in parse_keys([line]):
            if fault := find_key_fault(key):
                message = f"cannot log in, because {fault.what}"
                yield create_new_cluster_error(path, message, fault.hint)
            elif options.setdefault((path[:-1], key.fingerprint), key.options) != key.options:
                message = "repeats a key with other options, and cloud-init keeps only one line"
                yield create_new_cluster_error(path, message, "delete one of the two lines")
