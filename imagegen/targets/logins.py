"""Match the user that imagegen logs in as with the user that a platform creates."""

from collections.abc import Iterator

from imagegen.base.problems import Problem, create_warning
from imagegen.specification.cloud_config.accounts import list_user_names
from imagegen.specification.distributions import get_default_user
from imagegen.specification.model import Spec


def creates_ssh_user(spec: Spec) -> bool:
    """Tell whether the seed itself creates `ssh.user`, on any platform."""
    names = {*(user.name for user in spec.users), *list_user_names(spec.extra_user_data)}
    return spec.ssh.user in names


def find_user_to_create(spec: Spec) -> str | None:
    """Return `ssh.user` if the platform has to create that user."""
    if spec.ssh.user == "root" or creates_ssh_user(spec):
        return None
    return spec.ssh.user


def suggest_ssh_user(spec: Spec, default_user: str | None) -> str:
    """Return how to log in as a platform's default user; empty if the spec does not need that."""
    if default_user in (None, spec.ssh.user) or creates_ssh_user(spec):
        return ""
    suggestion = (
        f"Set ssh.user to {default_user} in the spec, because this platform's images give the SSH"
        " keys to that user."
    )
    if spec.ssh.user:
        suggestion += f" Keep {spec.ssh.user} only if your own image has that user."
    return suggestion


def check_ssh_user(spec: Spec) -> Iterator[Problem]:
    """Warn if `ssh.user` is left over from another distribution."""
    if not spec.distribution or creates_ssh_user(spec):
        return
    default = get_default_user(spec.distribution)
    if spec.ssh.user in {"debian", "ubuntu", "rocky", "almalinux"} - {default}:
        yield create_warning(
            "ssh.user",
            f"the images of {spec.distribution} do not have a user {spec.ssh.user}",
            f"set it to {default}, or add {spec.ssh.user} to `users`",
        )
