"""Package members' documents for every target, and the ISOs that all members share."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any

from imagegen.base.problems import Problem, raise_errors
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.output_names import (
    BUNDLE_DISC,
    KEYS,
    KEYS_DISC,
    MANIFEST,
    SNAPSHOT_DISC,
    TERRAFORM,
)
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.etcd.ids import format_id
from imagegen.media.iso_writer import build_image
from imagegen.output.artifacts import Artifact
from imagegen.output.client_files import render_client_files, select_served_software
from imagegen.output.manifest import (
    build_manifest,
    describe_files,
    describe_member,
    list_client_files,
    list_files,
)
from imagegen.output.monitoring import FILES, render_monitoring
from imagegen.output.options import Options, resolve_secrets, resolve_targets
from imagegen.output.pinned_files import read_bundle
from imagegen.output.prepare import PreparedCluster
from imagegen.output.previous_options import record_options
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki
from imagegen.specification.model import Spec
from imagegen.specification.secrets import Secrets
from imagegen.targets.target import (
    Payload,
    Target,
    check_capabilities,
    check_size,
    choose_document_secrets,
    choose_secrets_by_target,
)


@frozen
class PackagedMembers:
    """The files that members boot with, and their manifest entries."""

    artifacts: list[Artifact]
    entries: list[dict[str, Any]]
    warnings: list[Problem]
    #: For machines whose seed does not contain the bundle.
    bundle_iso: Artifact | None


def package_members(
    prepared: PreparedCluster,
    options: Options,
    templates: Templates,
    member_options: Mapping[str, Options] = {},
) -> PackagedMembers:
    """Package the documents of the selected members for every target. Nothing is written.

    ``member_options`` has the options of members for which they differ from ``options``.
    """
    cluster, pki = prepared.cluster, prepared.pki
    selected = [m for m in cluster.members if not options.members or m.name in options.members]
    artifacts: list[Artifact] = []
    entries = []
    problems: list[Problem] = []
    payloads: dict[Target, Payload] = {}
    bundle = read_bundle(cluster.spec, prepared.directory)
    for member in selected:
        current = member_options.get(member.name, options)
        choices = resolve_targets(cluster.spec, current), resolve_secrets(cluster.spec, current)
        secrets_by_target = choose_secrets_by_target(*choices)
        plain = current.plain or choose_document_secrets(*choices)
        rendered = {
            secrets: replace(
                render_node(cluster, member, pki, templates, secrets=secrets), bundle=bundle
            )
            for secrets in sorted({*secrets_by_target.values(), plain}, key=plain.__eq__)
        }
        files: dict[str, bytes] = {}
        # Plain documents come last: if a target also creates user-data, the plain version replaces
        # it.
        for documents in rendered.values():
            files |= render_plain_files(documents)
        render = partial(_render_with_spec, cluster, member, pki, templates)
        for target, secrets in secrets_by_target.items():
            payloads[target] = packaged = target.package(rendered[secrets], current.payload)
            problems += check_size(
                target,
                rendered[secrets],
                packaged,
                options=current.payload,
                # Measure smaller alternatives only for the first member, because sizes hardly
                # differ.
                render=None if problems else render,
            )
            files |= packaged.files
        artifacts += [create_artifact(name, data) for name, data in files.items()]
        record = record_options(cluster.spec, current, plain)
        entries.append(describe_member(cluster, member, pki, files) | {"options": record})
    raise_errors(problems)
    bundle_iso = None
    if bundle and not all(target.makes_seed for target in payloads):
        label = guest.get_bundle_label([file.sha256 for file in cluster.spec.install.bundled_files])
        image = build_image(bundle, when=cluster.identity.created, label=label)
        bundle_iso = create_artifact(BUNDLE_DISC, image)
    module_warnings = _check_terraform(cluster, selected, artifacts, options.output / cluster.name)
    return PackagedMembers(
        artifacts=artifacts,
        entries=entries,
        warnings=[*problems, *check_capabilities(cluster.spec, payloads), *module_warnings],
        bundle_iso=bundle_iso,
    )


def _check_terraform(
    cluster: Cluster, selected: Sequence[Member], artifacts: Sequence[Artifact], directory: Path
) -> Iterator[Problem]:
    """Check the Terraform module, if this build or an earlier one has written it."""
    if (directory / TERRAFORM).is_dir() or any(a.path.parts[0] == TERRAFORM for a in artifacts):
        from imagegen.output.terraform_module import check_module

        yield from check_module(cluster, selected, artifacts, directory)


def assemble_output(
    prepared: PreparedCluster,
    packaged: PackagedMembers,
    previous_manifest: Mapping[str, Any] | None,
    options: Options,
    templates: Templates,
) -> tuple[list[Artifact], set[str]]:
    """Return every file of a build, with its manifest, and the names of files to remove.

    Members that are not built now keep their entries in ``previous_manifest``.
    """
    cluster, pki = prepared.cluster, prepared.pki
    served = select_served_software(options, cluster.name)
    previous_manifest = previous_manifest or {"members": []}
    by_name = {entry["name"]: entry for entry in (*previous_manifest["members"], *packaged.entries)}
    entries = [by_name[member.name] for member in cluster.members if member.name in by_name]
    retained = set()
    if len(entries) > len(packaged.entries):
        retained.add(BUNDLE_DISC)  # members that are not built now may need this ISO
    if previous_manifest.get("cluster_id") == format_id(cluster.cluster_id):
        retained.add(SNAPSHOT_DISC)  # Seeds with the same cluster ID refer to this ISO.
    isos = [packaged.bundle_iso] if packaged.bundle_iso else []
    if options.start and options.start.snapshot.fits_a_disc:
        snapshot = options.start.snapshot
        label = guest.get_snapshot_label(snapshot.sha256)
        contents = {"snapshot.db": snapshot.path.read_bytes()}
        image = build_image(contents, when=cluster.identity.created, label=label)
        isos.append(create_artifact(SNAPSHOT_DISC, image))
    files = {
        name: details
        for name, details in previous_manifest.get("files", {}).items()
        if name in retained
    }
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
    return artifacts, obsolete | (FILES - {str(artifact.path) for artifact in artifacts})


def _render_with_spec(
    cluster: Cluster, member: Member, pki: Pki, templates: Templates, secrets: str, spec: Spec
) -> NodeDocuments:
    """Render a member's documents with a changed spec. New keys are temporary."""
    changed = replace(cluster, spec=spec)
    if spec.pki.algorithm != cluster.spec.pki.algorithm:
        single_member = replace(changed, spec=replace(spec, members=(member.plan,), clients=()))
        pki = issue_pki(single_member, stored=None, now=cluster.identity.created).pki
    return render_node(changed, member, pki, templates, secrets=secrets)


def render_plain_files(documents: NodeDocuments) -> dict[str, bytes]:
    """Return a member's documents, and separately its keys if user-data does not contain them."""
    folder = documents.folder
    files = {f"{folder}/{name}": data for name, data in documents.files().items()}
    keys = {name: text.encode() for name, text in documents.keys.items()}
    if documents.secrets == Secrets.SPLIT:
        label = guest.get_keys_label(documents.member.instance_id)
        when = documents.cluster.identity.created
        files[f"{folder}/{KEYS_DISC}"] = build_image(keys, when=when, label=label)
    elif documents.secrets == Secrets.EXTERNAL:
        files |= {f"{folder}/{KEYS}/{name}": data for name, data in keys.items()}
    return files


def create_artifact(name: str, data: bytes) -> Artifact:
    """Return a file for the cluster's directory. A script (``#!``) is made executable."""
    return Artifact(
        path=PurePosixPath(name), data=data, mode=0o700 if data.startswith(b"#!") else 0o600
    )
