"""Name the command that changes etcd's users, after commands that leave them as they are.

Only the running etcd has its users and permissions, so a command that works offline cannot tell
whether they differ from the spec.
"""

from collections.abc import Iterable

from imagegen.cli.display.output import print_message
from imagegen.cluster.cluster import TOKEN_SETTING
from imagegen.output.changes import Change
from imagegen.specification.model import Spec


def print_auth_reminder(spec: Spec, changes: Iterable[Change]) -> None:
    """Print the command if the spec has `authentication`, or if these changes remove it."""
    if spec.authentication:
        print_message(
            "A running etcd gets `authentication` and the clients' grants only from this command:"
            "\n  imagegen auth apply SPEC"
        )
    elif any(change.what == TOKEN_SETTING and not change.after for change in changes):
        print_message(
            "If `imagegen auth apply` has enabled authentication, it stays enabled until you run:"
            "\n  imagegen auth disable SPEC"
        )
