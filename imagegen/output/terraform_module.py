"""Warn about changes to the Terraform module that make Terraform destroy machines.

imagegen cannot see the operator's configuration or state, only the module in the output directory.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from textwrap import indent

from imagegen.base.problems import Problem, create_warning, explain_os_errors
from imagegen.cluster.cluster import Cluster, Member
from imagegen.output.artifacts import Artifact
from imagegen.output.terraform_providers import check_network, check_sizes
from imagegen.targets.terraform import ENDING, LIFECYCLE_LINES, MODULE, read_field


def check_module(
    cluster: Cluster, selected: Iterable[Member], artifacts: Iterable[Artifact], directory: Path
) -> Iterator[Problem]:
    """Check the module in the ``artifacts`` of the ``selected`` members, before it is written."""
    built = {
        artifact.path.name.removesuffix(ENDING): artifact.data
        for artifact in artifacts
        if artifact.path.parent.as_posix() == MODULE
    }
    if built:
        yield from check_sizes(built)
        yield from check_network(cluster.spec)
    yield from _check_changes(cluster, selected, built, directory / MODULE)


def _check_changes(
    cluster: Cluster, selected: Iterable[Member], built: Mapping[str, bytes], module: Path
) -> Iterator[Problem]:
    """Compare the files that were ``built`` with those in the folder ``module``."""
    names = [member.name for member in cluster.members]
    before = _read_module(module, names)
    kept = before.keys() - {member.name for member in selected}
    where = str(module)

    if changed := [name for name in built if before.get(name, built[name]) != built[name]]:
        yield _warn_about_changed_documents(where, changed)
    if replaced := [name for name in changed if _has_new_instance_id(before[name], built[name])]:
        yield _warn_about_new_instance_ids(where, replaced)
    missing = [name for name in names if name not in built and name not in kept]
    if missing and (built or before.keys() & missing):
        yield _warn_about_missing_members(where, missing)
    if former := sorted(before.keys() - names):
        yield _warn_about_former_members(where, former)


def _read_module(module: Path, names: Sequence[str]) -> dict[str, bytes]:
    """Return the files of present and former members by name, without the operator's files."""
    with explain_os_errors(module):
        files = {p.name.removesuffix(ENDING): p.read_bytes() for p in module.glob(f"*{ENDING}")}
    return {name: data for name, data in files.items() if name in names or _read_instance_id(data)}


def _read_instance_id(data: bytes) -> str | None:
    return read_field(data, "instance_id")


def _has_new_instance_id(before: bytes, after: bytes) -> bool:
    return _read_instance_id(before) not in (None, _read_instance_id(after))


def _warn_about_changed_documents(where: str, names: Sequence[str]) -> Problem:
    return create_warning(
        where,
        f"this build changes the module for {', '.join(names)}. Most providers replace a machine"
        " when its user-data changes, which destroys its etcd data",
        "before the next `terraform apply`, make sure that your configuration contains the lines"
        f" below. Adding them will not replace any machines.\n{indent(LIFECYCLE_LINES, '  ')}",
    )


def _warn_about_new_instance_ids(where: str, names: Sequence[str]) -> Problem:
    return create_warning(
        where,
        f"new instance_id for {', '.join(names)}. Terraform will replace these machines, and "
        "their etcd data will be lost",
        "If you ran `member replace` or used --new-cluster, check that `terraform plan` replaces"
        " exactly these machines. If the plan misses one, pass -replace=ADDRESS for it. If you"
        " increased `generation` to rerun first boot, revert that and rebuild before `terraform"
        " apply`",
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
