"""Find the changes to the Terraform module that make Terraform destroy machines.

imagegen cannot see the operator's configuration or state. It compares with the store's record of
the last build, which a git clone has too. The module in the output only adds to that.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from imagegen.base.paths import list_matching
from imagegen.base.problems import ImagegenError, Problem, create_warning, explain_os_errors
from imagegen.builder.terraform_providers import check_network, check_sizes
from imagegen.cluster.cluster import Cluster, Member
from imagegen.cluster.identity import read_generation
from imagegen.etcd.quota import QUOTA
from imagegen.session.artifacts import Artifact
from imagegen.session.options import resolve_targets
from imagegen.session.seed_summary import read_settings
from imagegen.session.session import Session
from imagegen.store.last_build import BuiltMember
from imagegen.store.migration import has_kept_documents
from imagegen.targets.terraform import DOCUMENTS, ENDING, MODULE, TARGET_NAME, read_field

#: The module's fields that describe a machine, and all fields that a provider may get.
_HARDWARE = ("address", "peer_address", "client_address", "macs", "cores", "memory_mib", "disk_gib")
_FIELDS = (*_HARDWARE, *DOCUMENTS)


def list_managed_members(session: Session) -> set[str]:
    """Return the members whose last build was for Terraform."""
    members = session.last_build.members
    return {name for name, built in members.items() if TARGET_NAME in built.choices.targets}


def list_missing_members(session: Session) -> set[str]:
    """Return the members that a build of other members must add, so that the module is complete."""
    return {
        name
        for name in list_managed_members(session) - _read_module(session).keys()
        if TARGET_NAME in resolve_targets(session.spec, session.choose_options(name))
    }


def check_module(
    session: Session,
    cluster: Cluster,
    built: Mapping[str, BuiltMember],
    artifacts: Iterable[Artifact],
) -> Iterator[Problem]:
    """Check the module in the ``artifacts`` of the ``built`` members, before it is written."""
    files = {
        artifact.path.name.removesuffix(ENDING): artifact.data
        for artifact in artifacts
        if artifact.path.parent.as_posix() == MODULE
    }
    if files:
        yield from check_sizes(files, session.choose_options(min(files)).payload.limit)
        yield from check_network(cluster.spec)
    yield from _check_documents(session, cluster, built, files)
    yield from _check_members(session, cluster, built.keys(), files.keys())


def check_consent(
    session: Session, cluster: Cluster, built: Mapping[str, BuiltMember]
) -> Iterator[Problem]:
    """Yield an error if Terraform would destroy machines whose data the operator may still need.

    A replaced member and a cluster from a snapshot get their data from elsewhere.
    """
    options, managed = session.options, list_managed_members(session)
    if not session.existing:  # after a deleted store, only the output shows the machines
        managed = set(_read_module(session))
    if options.replace_machines or options.start or not managed:
        return
    in_module = {name for name, member in built.items() if TARGET_NAME in member.choices.targets}
    omitted = (managed & built.keys()) - in_module
    if options.new_cluster:
        cause = "a new cluster gets new instance IDs"
        remedy = "To add a second cluster, change `cluster` in its spec instead"
        yield _refuse(session, managed, cause, remedy)
    elif omitted and managed - omitted and options.members and not options.for_running_cluster:
        cause = "this build removes members from the module"
        yield _refuse(session, omitted, cause, "To keep them, build with --target terraform")
    else:
        yield from check_generations(session, cluster, built.keys())


def check_generations(
    session: Session, cluster: Cluster, names: Collection[str]
) -> Iterator[Problem]:
    """Yield an error if one of these members gets a new instance-id only from its `generation`."""
    earlier_ids, changed = _read_instance_ids(session), {}
    for member in cluster.members:
        if member.name not in names or member.name not in earlier_ids:
            continue
        generation = read_generation(earlier_ids[member.name])
        joined = cluster.joined(member)
        is_new_machine = joined and not joined.promoted and member.name in session.options.members
        if generation not in (None, member.plan.generation) and not is_new_machine:
            changed[member.name] = generation
    if changed:
        values = ", ".join(f"{number} for {name}" for name, number in changed.items())
        remedy = f"Set `generation` back to {values}, and change running members by hand"
        yield _refuse(session, changed, "`generation` has changed", remedy)


def _refuse(session: Session, names: Iterable[str], cause: str, remedy: str) -> Problem:
    return Problem(
        where=str(session.directory / MODULE),
        what=f"{cause}, so the next `terraform apply` would destroy the machines of"
        f" {', '.join(sorted(names))}, with their etcd data",
        hint=f"{remedy}. If these machines do not exist, or you no longer need their data, build"
        " with --replace-machines",
        kind="terraform-replaces",
    )


def _check_documents(
    session: Session, cluster: Cluster, built: Mapping[str, BuiltMember], files: Mapping[str, bytes]
) -> Iterator[Problem]:
    """Warn of members whose new ``files`` in the module can make a plan replace their machines."""
    before, last = _read_module(session), session.last_build
    managed, where = list_managed_members(session), str(session.directory / MODULE)
    members = [member for member in cluster.members if member.name in files]
    earlier_ids = _read_instance_ids(session)

    def has_changed(member: Member) -> bool:
        name = member.name
        if not (cluster.has_data_on(member) and has_kept_documents(last)):
            if name in before:
                return _read_fields(before[name], _FIELDS) != _read_fields(files[name], _FIELDS)
            return name in managed and last.members[name] != built[name]
        if name in before:
            return _read_fields(before[name], _HARDWARE) != _read_fields(files[name], _HARDWARE)
        return name in managed and _read_quota(last.members[name]) != _read_quota(built[name])

    replaced = [
        member.name
        for member in members
        if earlier_ids.get(member.name) not in (None, cluster.get_machine_id(member))
    ]
    if changed := [m.name for m in members if m.name not in replaced and has_changed(m)]:
        yield _warn_about_changed_documents(where, changed)
    if replaced:
        yield _warn_about_new_instance_ids(where, replaced)


def _read_fields(data: bytes, fields: Iterable[str]) -> list[str | None]:
    return [read_field(data, field) for field in fields]


def _read_quota(member: BuiltMember) -> str | None:
    """Return the setting from which the size of a machine follows."""
    return read_settings(member.seed).get(QUOTA)


def _check_members(
    session: Session, cluster: Cluster, selected: Collection[str], written: Collection[str]
) -> Iterator[Problem]:
    """Warn of members that the module lacks after a build of the ``selected`` members."""
    names = [member.name for member in cluster.members]
    existing = _read_module(session).keys()
    before, after = existing | list_managed_members(session), {*written, *(existing - selected)}
    where = str(session.directory / MODULE)
    missing = [name for name in names if name not in after]
    if missing and (written or before.intersection(missing)):
        yield _warn_about_missing_members(where, missing)
    if former := sorted(before.difference(names)):
        yield _warn_about_former_members(where, former)


def _read_module(session: Session) -> dict[str, bytes]:
    """Return the files of present and former members by name, without the operator's files."""
    module, names = session.directory / MODULE, {member.name for member in session.spec.members}
    with explain_os_errors(module):
        files = {
            p.name.removesuffix(ENDING): p.read_bytes() for p in list_matching(module, f"*{ENDING}")
        }
    return {
        name: data
        for name, data in files.items()
        if name in names or read_field(data, "instance_id")
    }


def _read_instance_ids(session: Session) -> dict[str, str]:
    """Return the instance-id that each member had in the last module."""
    ids = {name: read_field(data, "instance_id") for name, data in _read_module(session).items()}
    for name in list_managed_members(session):
        if seed := session.last_build.get_seed(name):
            ids[name] = seed.instance_id
    if session.existing:  # the module has kept the IDs from before a restore in place
        with suppress(ImagegenError):  # a new cluster may have other members
            cluster = session.cluster
            kept = (m for m in cluster.members if ids.get(m.name) == m.instance_id)
            ids |= {member.name: cluster.get_machine_id(member) for member in list(kept)}
    return {name: instance_id for name, instance_id in ids.items() if instance_id}


def _warn_about_changed_documents(where: str, names: Sequence[str]) -> Problem:
    return create_warning(
        where,
        f"this build changes the module for {', '.join(names)}. Most providers replace a machine"
        " when its user-data or its size changes, which destroys its etcd data",
        "before the next `terraform apply`, make sure that your configuration contains the lines"
        " with `lifecycle` from `imagegen docs terraform`. Adding them replaces nothing",
    )


def _warn_about_new_instance_ids(where: str, names: Sequence[str]) -> Problem:
    return create_warning(
        where,
        f"new instance_id for {', '.join(names)}. Terraform will replace these machines, and "
        "their etcd data will be lost",
        "If you ran `member replace` or used --new-cluster, check that `terraform plan` replaces"
        " exactly these machines. If the plan misses one, pass -replace=ADDRESS for it",
    )


def _warn_about_missing_members(where: str, names: Sequence[str]) -> Problem:
    return create_warning(
        where,
        f"this build omits members from the module: {', '.join(names)}. Terraform will destroy"
        " their machines if they exist",
        "before the next `terraform apply`, build all members: rerun your original build command"
        " with --target terraform and --force, and without --member",
    )


def _warn_about_former_members(where: str, names: Sequence[str]) -> Problem:
    return create_warning(
        where,
        f"these members are no longer in the spec: {', '.join(names)}. Once they are removed from"
        " the module, Terraform will destroy their machines",
        "before the next `terraform apply`, run `imagegen status` to confirm that these members"
        " are no longer in the cluster",
    )
