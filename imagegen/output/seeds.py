"""Return the members' seeds to a program that passes them to a hypervisor's API."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from pathlib import Path, PurePosixPath

from imagegen.base.problems import ResultWithProblems
from imagegen.base.values import frozen
from imagegen.inputs.load import load_specs
from imagegen.inputs.options import DEFAULT_TARGETS, Options
from imagegen.output.build import open_for_build, plan_build
from imagegen.output.member_packager import TargetPackage
from imagegen.targets.target import load_target


@frozen
class MemberSeed:
    """What one machine needs on one target."""

    name: str
    address: str
    #: The documents in the payload, before any encoding.
    user_data: str = field(repr=False)
    meta_data: str
    network_config: str
    #: The target's files by their names, such as ``seed.iso`` or ``user-data.gz``.
    payload: Mapping[str, bytes] = field(repr=False)


@frozen
class ClusterSeeds(ResultWithProblems):
    """The seeds of a cluster, and the warnings and notes of their build."""

    members: tuple[MemberSeed, ...]
    #: Every file of the build by its path in the cluster's output, such as the clients' keys.
    files: Mapping[str, bytes] = field(repr=False)


def build_seeds(
    spec: Path | str, options: Options, *, target: str = DEFAULT_TARGETS[0]
) -> ClusterSeeds:
    """Return what `imagegen build SPEC --target TARGET` would write.

    Like that command, this creates or updates the store. It does not write to the output.
    """
    chosen, options = load_target(target), replace(options, targets=(target,))
    [loaded] = load_specs([Path(spec)], options)
    with open_for_build(loaded, options) as session:
        plan = plan_build(session)
        plan.commit(session, writes_files=False)
    return ClusterSeeds(
        members=tuple(_describe(item) for item in plan.packaged.packages if item.target is chosen),
        files={str(artifact.path): artifact.data for artifact in plan.files.artifacts},
        problems=plan.problems,
    )


def _describe(package: TargetPackage) -> MemberSeed:
    documents = package.documents
    return MemberSeed(
        name=documents.member.name,
        address=str(documents.member.plan.address),
        user_data=documents.user_data,
        meta_data=documents.meta_data,
        network_config=documents.network_config,
        payload={PurePosixPath(path).name: data for path, data in package.payload.files.items()},
    )
