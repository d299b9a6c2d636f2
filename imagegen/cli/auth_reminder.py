"""Name the command that must follow an edit of `authentication`."""

from collections.abc import Iterable

from imagegen.builder.changes import Change
from imagegen.cli.display.output import print_message
from imagegen.cluster.cluster import TOKEN_SETTING


def print_auth_reminder(changes: Iterable[Change]) -> None:
    """Print the command if these changes add or remove the setting. `diff --ssh` compares users."""
    tokens = [change for change in changes if change.what == TOKEN_SETTING]
    if any(not change.before for change in tokens):
        print_message(
            "A running etcd gets `authentication` and the clients' grants only from this command:"
            "\n  imagegen auth apply SPEC"
        )
    elif any(not change.after for change in tokens):
        print_message(
            "If `imagegen auth apply` has enabled authentication, it stays enabled until you run:"
            "\n  imagegen auth disable SPEC"
        )
