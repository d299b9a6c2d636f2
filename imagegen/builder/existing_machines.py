"""Find the members whose machines exist, and the settings that cannot take effect there."""

from collections.abc import Collection, Iterator

from imagegen.base.problems import Problem, Severity
from imagegen.session.options import resolve_targets
from imagegen.session.session import Session
from imagegen.specification.first_boot import GUARDED_HINT
from imagegen.specification.model import Spec
from imagegen.specification.nics import list_network_settings
from imagegen.targets.target import EXISTING


def list_existing_members(session: Session) -> list[str]:
    """Return the members whose last build had the target `existing`."""
    names = (member.name for member in session.cluster.members)
    return [name for name in names if EXISTING in session.get_choices(name).targets]


def check_existing_machines(session: Session, names: Collection[str]) -> Iterator[Problem]:
    """Report what the script cannot do, if one of these members is built with it.

    A setting that has an effect on other members, which boot from seeds, is only a warning.
    """
    spec = session.spec
    targets = {t for name in names for t in resolve_targets(spec, session.choose_options(name))}
    if EXISTING not in targets:
        return
    yield from _find_obstacles(session)
    is_mixed = len(targets) > 1 or any(
        session.get_choices(member.name).targets != (EXISTING,)
        for member in spec.members
        if member.name not in names
    )
    severity, hint = Severity.ERROR, "remove this from the spec, and set it up on the machines"
    if is_mixed or session.options.for_running_cluster:
        severity, hint = Severity.WARNING, "set it up on these machines yourself"
    if settings := list(_list_machine_settings(spec)):
        yield Problem(
            where=f"{session.loaded.path}: {', '.join(settings)}",
            what=f"cannot take effect with target {EXISTING}, which leaves the machine's own"
            " configuration unchanged",
            hint=hint,
            severity=severity,
            kind="machine-setting",
        )


def _find_obstacles(session: Session) -> Iterator[Problem]:
    spec, where = session.spec, f"{session.loaded.path}: target {EXISTING}"
    if spec.is_plain:
        yield Problem(where=where, what="needs the first-boot program", hint=GUARDED_HINT)
    if spec.install.mode == "bundle":
        hint = "set install.mode to package, or to release with the URL of your own web server"
        yield Problem(where=where, what="cannot deliver the files of install.bundle", hint=hint)


def _list_machine_settings(spec: Spec) -> Iterator[str]:
    yield from list_network_settings(spec)
    settings = {
        "network.dhcp": spec.network and spec.network.dhcp,
        "network.renderer": spec.network and spec.network.renderer,
        "ssh_authorized_keys": spec.ssh_authorized_keys,
        "users": spec.users,
        "hosts": spec.hosts,
        "ntp": spec.ntp,
        "install.apt": spec.install.apt,
        "extra_user_data": spec.extra_user_data,
        "after_boot": spec.after_boot != "keep",
    }
    yield from (name for name, value in settings.items() if value)
    for key in ("mac", "interface", "prefix", "gateway"):
        if any(getattr(member, key) for member in spec.members):
            yield f"members[].{key}"
    if any(member.generation > 1 for member in spec.members):
        yield "members[].generation"
