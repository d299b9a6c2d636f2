"""Notes on a valid spec: its limits, its etcd release, and what production needs."""

from collections.abc import Iterator
from datetime import datetime

from imagegen.base.problems import (
    Problem,
    create_note,
    create_uncertain_warning,
    create_warning,
)
from imagegen.documents.cloud_config import FOR_DEFAULT_USER, can_become_root
from imagegen.etcd.advisories import check_release
from imagegen.session.load import LoadedSpec
from imagegen.specification.distributions import RELEASES, get_default_user
from imagegen.specification.families import RED_HAT
from imagegen.specification.first_boot import PLAIN_LIMITS
from imagegen.targets.target import EXISTING, load_target


def collect_notes(loaded: LoadedSpec, now: datetime) -> Iterator[Problem]:
    """Return notes on a valid spec that the operator should know about."""
    spec = loaded.spec
    yield from check_etcd_release(loaded, now)
    yield from _check_distribution_support(loaded, now)
    if spec.is_plain:
        where = f"{loaded.path}: first_boot"
        yield create_note(where, PLAIN_LIMITS, summary=PLAIN_LIMITS)
    if spec.family is RED_HAT:
        yield from _note_red_hat_limits(loaded)
    yield from _note_missing_compaction(loaded)
    extra = spec.extra_user_data
    if not (
        spec.ssh_authorized_keys
        or any(user.ssh_authorized_keys and user.sudo for user in spec.users)
        or extra.keys() & {*FOR_DEFAULT_USER, "chpasswd"}
        or any(map(can_become_root, extra.get("users", ())))
        or spec.install.mode == "preinstalled"
        or EXISTING in spec.targets
    ):
        yield create_note(
            str(loaded.path),
            "no user has both an SSH key and root access; later maintenance scripts must run "
            "as root on the members",
            "unless your platform or image provides an SSH key, set ssh_authorized_keys or add a"
            " user with a key and `sudo: true`",
            summary="no user can log in and become root: see ssh_authorized_keys in "
            "`imagegen docs spec`",
        )


def _check_distribution_support(loaded: LoadedSpec, now: datetime) -> Iterator[Problem]:
    name, where = loaded.spec.distribution or "", f"{loaded.path}: distribution"
    if not (name in RELEASES and RELEASES[name].has_ended(now.date())):
        return
    ended = f"support for {name} ended on {RELEASES[name].last_day}"
    hint = "move to a newer release: see `imagegen docs etcd-versions choose`"
    if name.endswith(".10"):  # Ubuntu moves its interim releases out of its archive
        message = f"{ended}, so first boot may not find its packages"
        yield create_warning(where, message, hint, kind="ended-distribution")
    else:
        hint = f"unless you have extended support, {hint}"
        yield create_uncertain_warning(where, ended, hint, kind="ended-distribution")


def _note_missing_compaction(loaded: LoadedSpec) -> Iterator[Problem]:
    spec = loaded.spec
    compacts = spec.etcd.auto_compaction or "ETCD_AUTO_COMPACTION_RETENTION" in spec.etcd.settings
    if not compacts and not spec.has_kubernetes_client:
        yield create_note(
            str(loaded.path),
            "etcd keeps every old revision, until its quota is full and it rejects writes",
            "Set `etcd.auto_compaction: 1h`, unless a client compacts. Kubernetes does, but"
            " Patroni does not",
            summary="without `etcd.auto_compaction`, old revisions fill etcd's quota",
            kind="no-compaction",
        )


def _note_red_hat_limits(loaded: LoadedSpec) -> Iterator[Problem]:
    distribution = loaded.spec.distribution
    message = (
        f"support for {distribution} is experimental: it was not tested on a system of the Red Hat"
        " family, or with an enforced SELinux policy"
    )
    hint = "See `imagegen docs platforms the-red-hat-family`"
    where = f"{loaded.path}: distribution"
    yield create_note(where, message, hint, summary=message, kind="experimental")
    if loaded.spec.backup:
        message = f"backups need restic in the image: imagegen cannot install it on {distribution}"
        yield create_note(f"{loaded.path}: backup", message, hint, summary=message)


def suggest_production_settings(loaded: LoadedSpec) -> Iterator[Problem]:
    """Yield a note on a setting that `imagegen init` writes, and that other specs may lack."""
    spec, where = loaded.spec, str(loaded.path)
    if spec.ssh_authorized_keys and spec.distribution and not spec.ssh.user:
        renamed = (load_target(name).default_user(spec) for name in spec.targets)
        user = next(filter(None, renamed), get_default_user(spec.distribution))
        yield create_note(
            where,
            f"the SSH keys are for user {user}, but --ssh logs in with your own user name",
            f"Set `ssh.user: {user}`, unless your SSH configuration names that user",
            kind="no-ssh-user",
        )


def check_etcd_release(loaded: LoadedSpec, now: datetime) -> Iterator[Problem]:
    """Report known faults and the support status of the etcd release in the spec."""
    spec = loaded.spec
    if version := spec.etcd_release:
        setting = "release.version" if spec.install.mode == "release" else spec.install.mode
        yield from check_release(
            version,
            now=now,
            where=f"{loaded.path}: install.{setting}",
            tracker=spec.package_tracker,
            settings=spec.etcd.settings,
        )
