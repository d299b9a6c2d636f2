"""Write scripts that apply the spec's etcd settings and timers to running members.

etcd reads its settings at startup, so each script restarts its member, after it has checked that
the other members are healthy. A member's name, its peer URL and the settings of its first start
do not change: etcd would treat it as a different member, or ignore the change.

A setting is removed from a member if the last build set it and the spec no longer does, or if
etcd has renamed it. Settings that were added by hand are kept.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

from imagegen.base.problems import ResultWithProblems
from imagegen.base.values import frozen
from imagegen.cluster.adopted import note_skipped_members
from imagegen.day2.certs.revoke import CRL_SETTINGS
from imagegen.day2.rollout import scripts
from imagegen.day2.rollout.member_update import MemberUpdate
from imagegen.documents.contents import Sources, compose_etcd_settings
from imagegen.documents.member_files import FileKind
from imagegen.documents.output_names import APPLY
from imagegen.documents.template_faults import check_templates, find_template_faults
from imagegen.documents.templates import Templates
from imagegen.etcd.variable_combinations import find_renamed_variables
from imagegen.etcd.variables import SETTINGS
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options
from imagegen.output import changes
from imagegen.output.applied_settings import find_unchangeable_settings
from imagegen.output.changes import Change
from imagegen.output.prepare import prepare_without_signing
from imagegen.store.member_programs import record_applied_programs
from imagegen.store.store import Store


@frozen
class SettingsDelivery(ResultWithProblems):
    """The directory with the members' scripts, and the members that have one."""

    directory: Path
    members: tuple[str, ...]
    #: The settings that differ from the last build, and that restart a member.
    changes: tuple[Change, ...] = ()


def apply_settings(
    loaded: LoadedSpec, options: Options, *, directory: Path | None = None, record: bool = True
) -> SettingsDelivery:
    """Write a script with the spec's settings for each member, or for those in ``options``.

    The scripts also update imagegen's programs on the members. With ``record``, the store records
    this at once, because it cannot learn when the operator runs them.
    """
    store = Store(options.pki, loaded.spec.cluster)
    with store.open_locked() as stored:
        prepared = prepare_without_signing(loaded, options, stored)
        cluster = prepared.cluster
        build_directory = options.output / cluster.name
        templates = Templates(options.templates)
        updates = []
        differences: list[changes.Change] = []
        for member in cluster.members:
            if options.members and member.name not in options.members:
                continue
            settings = compose_etcd_settings(cluster, member, prepared.pki)
            built_settings = changes.read_built_settings(build_directory, member.name)
            differences += changes.compare_settings(member.name, built_settings, settings)
            updates.append(
                MemberUpdate(
                    purpose="etcd settings",
                    sources=Sources(
                        cluster=cluster, member=member, pki=prepared.pki, templates=templates
                    ),
                    kinds=(FileKind.TOKEN_KEY,),
                    settings=_select_settings(settings, built_settings),
                    known_settings=(*settings, *changes.IDENTITY),
                    has_timers=True,
                )
            )
        target = directory or build_directory / APPLY
        if not options.dry_run:
            scripts.write_scripts(updates, target)
    names = tuple(update.sources.member.name for update in updates)
    if record and not options.dry_run:
        record_apply(loaded, options, names)
    problems = (*check_templates(templates), *find_unchangeable_settings(differences))
    return SettingsDelivery(
        directory=target,
        members=names,
        changes=tuple(item for item in differences if item.effect is changes.ChangeEffect.RESTART),
        problems=(*prepared.problems, *problems, *note_skipped_members(cluster)),
    )


def record_apply(loaded: LoadedSpec, options: Options, names: Iterable[str]) -> None:
    """Record that these members have corrected programs, unless the user's copies are faulty."""
    if not any(find_template_faults(Templates(options.templates))):
        store = Store(options.pki, loaded.spec.cluster)
        with store.lock():
            record_applied_programs(store, names, at=options.now)


def _select_settings(settings: Mapping[str, str], built: Iterable[str]) -> dict[str, str]:
    """Return the settings for a running member. An empty value removes the setting."""
    old_names = {*built, *(name for name, _ in find_renamed_variables(SETTINGS, settings))}
    # Keep the CRL settings: without them, etcd would accept revoked certificates again.
    removed = dict.fromkeys(sorted(old_names - {*CRL_SETTINGS.values()}), "")
    return {
        name: value
        for name, value in (removed | dict(settings)).items()
        if name not in (*changes.FIRST_START, *changes.IDENTITY)
    }
