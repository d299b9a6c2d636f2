"""Return the members' seeds to a program that passes them to a hypervisor's API."""

from collections.abc import Container, Iterator, Mapping
from dataclasses import field, replace
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_warning,
    judge_for_seeds,
    merge_repeated,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.builder.build import open_for_build, plan_build
from imagegen.builder.forms import TargetPackage
from imagegen.cluster.hardware import assign_mac_addresses, get_data_disk_serial, size_machine
from imagegen.documents import guest
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.output_names import BUNDLE_DISC, KEYS_DISC, SNAPSHOT_DISC
from imagegen.session.load import load_specs
from imagegen.session.options import DEFAULT_TARGETS, Options, resolve_targets
from imagegen.session.session import Session
from imagegen.session.store_guard import has_build
from imagegen.specification.secrets import Secrets
from imagegen.targets.limits import TOO_LARGE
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
    cluster: str = ""
    #: Changes if the member is replaced, and with each new cluster or generation.
    instance_id: str = ""
    #: The size of the machine. A data disk is as large as the root disk.
    cores: int = 0
    memory_mib: int = 0
    disk_gib: int = 0
    #: The address of each NIC in order. Where the spec has none, every build derives the same one.
    macs: tuple[str, ...] = ()
    has_data_disk: bool = False
    #: The serial number that a virtio data disk needs for its path in the spec, if any.
    data_disk_serial: str = ""
    #: Every ISO to attach, by its :meth:`upload_name`.
    isos: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    #: For target vsphere, the advanced settings of the VM.
    guestinfo: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: What first boot waits for, even with all ISOs attached. These are texts for people.
    waits_for: tuple[str, ...] = ()

    def upload_name(self, file: str) -> str:
        """Return a name for one of this member's files that is unique on a shared storage."""
        return f"{self.cluster}.{self.name}.{file}"


@frozen
class ClusterSeeds(ResultWithProblems):
    """The seeds of a cluster, and the warnings and notes of their build."""

    members: tuple[MemberSeed, ...]
    #: Every file of the build by its path in the cluster's output, such as the clients' keys.
    files: Mapping[str, bytes] = field(repr=False)


def build_seeds(
    spec: Path | str,
    options: Options | None = None,
    *,
    target: str | None = None,
    existing_vms: Container[str] = (),
) -> ClusterSeeds:
    """Return what `imagegen build SPEC --target TARGET` would write.

    Without ``target``, the only one in ``options.targets`` applies. Otherwise it is nocloud-iso,
    or an error if a build would choose other targets.

    Like that command, this creates or updates the store. It does not write to the output. If a
    member is among the names of ``existing_vms``, a missing store is an error.
    """
    options = options or Options(now=datetime.now(UTC))
    if target is None and options.targets and len(set(options.targets)) == 1:
        target = options.targets[0]
    name = DEFAULT_TARGETS[0] if target is None else target
    chosen = load_target(name)
    [loaded] = load_specs([Path(spec)], options)
    _check_store_of_vms(Session(loaded, options), existing_vms)
    if not target:
        _refuse_other_targets(Session(loaded, options))
    with open_for_build(loaded, replace(options, targets=(name,))) as session:
        plan = plan_build(session)
        # Even with `refresh`, these seeds are for new machines.
        raise_errors(judge_for_seeds(p for p in plan.problems if p.kind == TOO_LARGE))
        orphaned = list(_warn_of_orphaned_output(session))
        plan.commit(session, writes_files=False)
    files = {str(artifact.path): artifact.data for artifact in plan.files.artifacts}
    packages = (package for package in plan.packaged.packages if package.target is chosen)
    return ClusterSeeds(
        members=tuple(_describe(package, files) for package in packages),
        files=files,
        problems=merge_repeated((*orphaned, *plan.problems)),
    )


def _check_store_of_vms(session: Session, existing_vms: Container[str]) -> None:
    names = [member.name for member in session.spec.members if member.name in existing_vms]
    if names and not session.existing:
        raise ImagegenError(
            f"this store is missing, although these VMs exist: {', '.join(names)}",
            where=str(session.store.path),
            hint="Use the store that has built them, because new seeds would belong to another"
            " cluster. If these VMs are not members, give the members other names",
        )


def _warn_of_orphaned_output(session: Session) -> Iterator[Problem]:
    if not session.existing and has_build(session.directory):
        message = "has the last keys of an earlier cluster, whose store is missing"
        hint = "Check that this cluster is gone, and move the directory away before the next build"
        yield create_warning(str(session.directory), message, hint)


def _refuse_other_targets(session: Session) -> None:
    """Refuse if the options, the spec or the last build have targets other than the default.

    The program would pass user-data with private keys to a platform that must not get them.
    """
    spec = session.spec
    choices = [session.choose_options(member.name) for member in spec.members]
    targets = {name for options in choices for name in resolve_targets(spec, options)}
    if others := sorted(targets - {*DEFAULT_TARGETS}):
        raise ImagegenError(
            f"the call names no target, but this cluster is built for {', '.join(others)}",
            where=spec.cluster,
            hint=f'Name the target: build_seeds(..., target="{others[0]}")',
            kind="no-target",
        )


def _describe(package: TargetPackage, files: Mapping[str, bytes]) -> MemberSeed:
    documents, cluster = package.documents, package.documents.cluster
    size = size_machine(cluster.spec)
    seed = MemberSeed(
        name=documents.member.name,
        address=str(documents.member.plan.address),
        user_data=documents.user_data,
        meta_data=documents.meta_data,
        network_config=documents.network_config,
        payload={PurePosixPath(path).name: data for path, data in package.payload.files.items()},
        cluster=cluster.name,
        instance_id=documents.member.instance_id,
        cores=size.cores,
        memory_mib=size.memory_mib,
        disk_gib=size.disk_gib,
        macs=assign_mac_addresses(cluster, documents.member),
        has_data_disk=cluster.spec.data_disk is not None,
        data_disk_serial=get_data_disk_serial(cluster) or "",
        guestinfo=package.payload.guestinfo,
        waits_for=tuple(_list_undelivered(documents, files)),
    )
    paths = (path for path in _list_isos(package) if path in files)
    isos = {seed.upload_name(PurePosixPath(path).name): files[path] for path in paths}
    return replace(seed, isos=isos)


def _list_undelivered(documents: NodeDocuments, files: Container[str]) -> Iterator[str]:
    is_complete = documents.secrets == Secrets.EMBED and not documents.programs
    if not is_complete and documents.secrets != Secrets.SPLIT:
        yield "`imagegen member send-keys`"
    cluster = documents.cluster
    restores = cluster.identity.restored and not cluster.joined(documents.member)
    if restores and SNAPSHOT_DISC not in files:
        yield f"the snapshot: attach the restore's {SNAPSHOT_DISC}, or copy it to {guest.SNAPSHOT}"


def _list_isos(package: TargetPackage) -> Iterator[str]:
    """Yield the paths of the ISOs that a machine needs if the build has them."""
    # A target can have its seed under two names.
    yield from [path for path in package.payload.files if path.endswith(".iso")][-1:]
    if package.documents.secrets == Secrets.SPLIT:
        yield f"{package.documents.folder}/{KEYS_DISC}"
    if not package.target.makes_seed:
        yield BUNDLE_DISC
    yield SNAPSHOT_DISC
