"""Package members' documents for every target, and the ISOs that all members share."""

import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from pathlib import PurePosixPath
from typing import Any

from imagegen._version import __version__
from imagegen.base.problems import Problem, Severity, create_note, raise_errors, soften_errors
from imagegen.base.values import frozen
from imagegen.builder.existing_machines import check_existing_machines
from imagegen.builder.forms import TargetPackage
from imagegen.builder.kept_networks import find_unnamed_nics
from imagegen.builder.member_packager import MemberPackager
from imagegen.builder.monitoring import FILES, render_monitoring
from imagegen.builder.prepare import PreparedCluster
from imagegen.builder.terraform_module import check_consent, check_module, list_missing_members
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.output_names import (
    BUNDLE_DISC,
    INSTALL_SCRIPT,
    KEYS,
    KEYS_DISC,
    MANIFEST,
    SNAPSHOT_DISC,
)
from imagegen.documents.templates import Templates
from imagegen.etcd.ids import format_id
from imagegen.media.iso_writer import build_image
from imagegen.session.artifacts import Artifact
from imagegen.session.choices import record_choices
from imagegen.session.client_files import (
    list_shared_files,
    render_client_files,
)
from imagegen.session.manifest import (
    build_manifest,
    describe_files,
    describe_member,
    describe_options,
    list_client_files,
    list_files,
)
from imagegen.session.options import (
    Options,
    resolve_document_secrets,
)
from imagegen.session.pinned_files import read_bundle
from imagegen.session.seed_summary import (
    summarize_client_files,
    summarize_documents,
)
from imagegen.session.session import OutputFiles, Session
from imagegen.specification.secrets import Secrets
from imagegen.store.last_build import BuiltMember, LastBuild, SeedSummary
from imagegen.targets.capabilities import check_capabilities, find_dead_ends
from imagegen.targets.limits import TOO_LARGE, merge_size_problems
from imagegen.targets.target import Target
from imagegen.targets.terraform import TARGET_NAME as TERRAFORM


@frozen
class PackagedMembers:
    """The files that members boot with, and their manifest entries."""

    artifacts: list[Artifact]
    entries: list[dict[str, Any]]
    #: What the store remembers of each member, by name.
    built: dict[str, BuiltMember]
    warnings: list[Problem]
    #: For machines whose seed does not contain the bundle.
    bundle_iso: Artifact | None
    #: The targets whose user-data is too small for the programs.
    without_programs: frozenset[str]
    #: Each member's documents and payload for each target.
    packages: list[TargetPackage] = field(repr=False)


@frozen
class _PackagedMember:
    """The files that one member boots with, and its manifest entry."""

    files: dict[str, bytes] = field(repr=False)
    entry: dict[str, Any]
    seed: SeedSummary
    packages: list[TargetPackage] = field(repr=False)
    size_problems: list[Problem]


def package_members(
    prepared: PreparedCluster, session: Session, *, for_new_machines: bool = True
) -> PackagedMembers:
    """Package the documents of the selected members for their targets. Nothing is written.

    A payload that exceeds its limit is an error only ``for_new_machines``.
    """
    cluster, templates = prepared.cluster, session.templates
    bundle = read_bundle(cluster.spec, prepared.directory)
    artifacts: list[Artifact] = []
    entries, built = [], {}
    problems: list[Problem] = []
    packages: list[TargetPackage] = []
    for member in select_members(cluster, session):
        own_options = session.choose_options(member.name)
        packaged = _package_member(prepared, member, own_options, templates, bundle)
        artifacts += [create_artifact(name, data) for name, data in packaged.files.items()]
        entries.append(packaged.entry)
        choices = record_choices(cluster.spec, own_options)
        built[member.name] = BuiltMember(choices=choices, seed=packaged.seed)
        problems += packaged.size_problems
        packages += packaged.packages
    payloads = {package.target: package.payload for package in packages}
    without_programs = {package.target.name for package in packages if package.documents.programs}
    if not for_new_machines:
        problems = [_soften_size_error(problem) for problem in problems]
    problems = [*merge_size_problems(problems), *find_unnamed_nics(session, packages)]
    problems += _check_dead_ends(session, payloads, for_new_machines=for_new_machines)
    raise_errors((*problems, *check_consent(session, cluster, built)))
    needs_bundle_iso = bundle and not all(target.makes_seed for target in payloads)
    return PackagedMembers(
        artifacts=artifacts,
        entries=entries,
        built=built,
        warnings=[
            *problems,
            *_note_separate_programs(without_programs),
            *check_existing_machines(session, built),
            *check_capabilities(cluster.spec, payloads),
            *check_module(session, cluster, built, artifacts),
        ],
        bundle_iso=_build_bundle_iso(cluster, bundle) if needs_bundle_iso else None,
        without_programs=frozenset(without_programs),
        packages=packages,
    )


def select_members(cluster: Cluster, session: Session) -> Sequence[Member]:
    """Return the members to build. Terraform would destroy a member that its module lacks."""
    if not session.options.members:
        return cluster.members
    names = {*session.options.members, *list_missing_members(session)}
    return [member for member in cluster.members if member.name in names]


def _package_member(
    prepared: PreparedCluster,
    member: Member,
    options: Options,
    templates: Templates,
    bundle: Mapping[str, bytes],
) -> _PackagedMember:
    """Package a member's documents for each target, and add the plain documents and the keys.

    A payload that exceeds its limit is left out.
    """
    cluster, pki = prepared.cluster, prepared.pki
    packager = MemberPackager(prepared.get_sources(member, templates), options, bundle)
    packages: list[TargetPackage] = []
    problems: list[Problem] = []
    target_files: dict[str, bytes] = {}
    for target, secrets in packager.secrets_by_target.items():
        packages.append(package := packager.package(target, secrets))
        own = packager.check_size(package)
        problems += own
        # Terraform would destroy the machine of a member that its module lacks.
        if target.name == TERRAFORM or all(problem.kind != TOO_LARGE for problem in own):
            target_files |= package.payload.files

    document_secrets = resolve_document_secrets(cluster.spec, options)
    # The documents next to the seeds come last, because all key deliveries use the same file names.
    other_ways = sorted({*packager.secrets_by_target.values()} - {document_secrets})
    files: dict[str, bytes] = {}
    for secrets in (*other_ways, document_secrets):
        same = (item.documents for item in packages if item.documents.secrets == secrets)
        programs = {name: text for documents in same for name, text in documents.programs.items()}
        files |= render_plain_files(replace(packager.render(secrets), programs=programs))
    files |= target_files

    entry = describe_member(cluster, member, pki, files)
    entry["options"] = describe_options(cluster.spec, options)
    seed = summarize_documents(packager.render(document_secrets))
    return _PackagedMember(
        files=files,
        entry=entry,
        seed=seed,
        packages=packages,
        size_problems=problems,
    )


def _check_dead_ends(
    session: Session, targets: Iterable[Target], *, for_new_machines: bool
) -> list[Problem]:
    """Return errors for a build of new seeds. A command for a running cluster gets warnings."""
    problems = list(find_dead_ends(session.spec, targets))
    if session.options.for_running_cluster or not for_new_machines:
        return list(soften_errors(problems))
    if session.last_build.members:
        forget = "To drop a target of an earlier build, pass --forget target"
        return [replace(problem, hint=f"{problem.hint}. {forget}") for problem in problems]
    return problems


def _soften_size_error(problem: Problem) -> Problem:
    if problem.kind != TOO_LARGE:
        return problem
    message = f"has no usable seed for a new machine: {problem.what}"
    return replace(problem, what=message, severity=Severity.WARNING, blocks_seeds=True)


def _note_separate_programs(targets: Collection[str]) -> Iterator[Problem]:
    if targets:
        yield create_note(
            f"target {', '.join(sorted(targets))}",
            "to keep user-data small, imagegen's programs are not in it. They are delivered like"
            " separate private keys, as files named program-*",
        )


def _build_bundle_iso(cluster: Cluster, bundle: Mapping[str, bytes]) -> Artifact:
    label = guest.get_bundle_label([file.sha256 for file in cluster.spec.install.bundled_files])
    image = build_image(bundle, when=cluster.identity.created, label=label)
    return create_artifact(BUNDLE_DISC, image)


def assemble_output(
    prepared: PreparedCluster,
    packaged: PackagedMembers,
    previous_manifest: Mapping[str, Any] | None,
    session: Session,
) -> tuple[OutputFiles, LastBuild]:
    """Return every file of a build, with its manifest, and what the store remembers of it.

    Members that are not built now keep their entries in ``previous_manifest``.
    """
    cluster, pki, options, last = (
        prepared.cluster,
        prepared.pki,
        session.options,
        session.last_build,
    )
    served, templates = session.served, session.templates
    previous_manifest = previous_manifest or {"members": []}
    by_name = {entry["name"]: entry for entry in (*previous_manifest["members"], *packaged.entries)}
    entries = [by_name[member.name] for member in cluster.members if member.name in by_name]
    isos = [*filter(None, (packaged.bundle_iso, _build_snapshot_iso(cluster, options)))]
    has_others = len(entries) > len(packaged.entries)
    files = _select_retained_isos(cluster, previous_manifest, has_other_members=has_others)
    files |= describe_files({str(iso.path): iso.data for iso in isos})
    manifest = build_manifest(cluster, entries, pki, files)
    artifacts = [
        *packaged.artifacts,
        *render_client_files(cluster, pki, templates, served),
        *render_monitoring(cluster, pki, templates),
        *isos,
        create_artifact(MANIFEST, f"{json.dumps(manifest, indent=2)}\n".encode()),
    ]
    obsolete = list_files(previous_manifest).keys() - list_files(manifest).keys()
    obsolete |= list_client_files(previous_manifest) - list_client_files(manifest)
    written = {str(artifact.path): artifact.data for artifact in artifacts}
    obsolete |= {*FILES, *list_shared_files(last.served)} - written.keys()
    members = {**last.members, **packaged.built}
    keeps_seeds = any(m.name in members and m.name not in packaged.built for m in cluster.members)
    build = LastBuild(
        members={m.name: members[m.name] for m in cluster.members if m.name in members},
        served=served,
        imagegen_version=last.imagegen_version if keeps_seeds else __version__,
        client_files=summarize_client_files(written, pki),
    )
    output = OutputFiles(directory=session.directory, artifacts=artifacts, obsolete=obsolete)
    return output, build


def _build_snapshot_iso(cluster: Cluster, options: Options) -> Artifact | None:
    """Return the ISO with the snapshot that a new cluster starts from, if it has one that fits."""
    if options.start is None or not options.start.snapshot.fits_a_disc:
        return None
    snapshot = options.start.snapshot
    contents = {"snapshot.db": snapshot.path.read_bytes()}
    label = guest.get_snapshot_label(snapshot.sha256)
    image = build_image(contents, when=cluster.identity.created, label=label)
    return create_artifact(SNAPSHOT_DISC, image)


def _select_retained_isos(
    cluster: Cluster, previous_manifest: Mapping[str, Any], *, has_other_members: bool
) -> dict[str, Any]:
    """Return the manifest entries of an earlier build's ISOs that seeds still refer to."""
    retained = set()
    if has_other_members:
        retained.add(BUNDLE_DISC)  # members that are not built now may need this ISO
    if previous_manifest.get("cluster_id") == format_id(cluster.cluster_id):
        retained.add(SNAPSHOT_DISC)  # seeds with the same cluster ID refer to this ISO
    files = previous_manifest.get("files", {})
    return {name: details for name, details in files.items() if name in retained}


def render_plain_files(documents: NodeDocuments) -> dict[str, bytes]:
    """Return a member's documents, and the keys and programs that travel beside user-data."""
    folder = documents.folder
    files = {f"{folder}/{name}": data for name, data in documents.files().items()}
    keys = {name: text.encode() for name, text in {**documents.keys, **documents.programs}.items()}
    if documents.secrets == Secrets.SPLIT:
        label = guest.get_keys_label(documents.member.instance_id)
        when = documents.cluster.identity.created
        files[f"{folder}/{KEYS_DISC}"] = build_image(keys, when=when, label=label)
    else:
        files |= {f"{folder}/{KEYS}/{name}": data for name, data in keys.items()}
    return files


def create_artifact(name: str, data: bytes) -> Artifact:
    """Return a file for the cluster's directory. A script (``#!``) is made executable."""
    is_executable = data.startswith(b"#!") and not name.endswith(INSTALL_SCRIPT)  # that has keys
    return Artifact(path=PurePosixPath(name), data=data, mode=0o700 if is_executable else 0o600)
