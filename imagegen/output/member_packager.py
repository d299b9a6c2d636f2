"""Package one member's documents for its targets, so that they fit into each platform's limit."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import field, replace
from functools import partial

from imagegen.base.problems import ImagegenError, Problem, Severity
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Member
from imagegen.documents.node_documents import NodeDocuments, Safeguards
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.inputs.options import Options, resolve_secrets, resolve_targets
from imagegen.output.prepare import PreparedCluster, prepare_with_store
from imagegen.output.session import Session
from imagegen.pki.issue import issue_pki
from imagegen.specification.model import Spec
from imagegen.specification.secrets import Secrets
from imagegen.targets.limits import check_size, fits, has_room, needs_separate_programs
from imagegen.targets.target import Payload, Target, choose_secrets_by_target, load_target


@frozen
class TargetPackage:
    """A member's payload for one target, and the documents in it."""

    target: Target
    documents: NodeDocuments = field(repr=False)
    payload: Payload = field(repr=False)

    @property
    def fits(self) -> bool:
        """Tell whether the platform accepts a payload of this size."""
        return fits(self.target, self.documents, self.payload)


class MemberPackager:
    """The documents of one member, each form of which is rendered only once."""

    def __init__(
        self,
        prepared: PreparedCluster,
        member: Member,
        options: Options,
        templates: Templates,
        bundle: Mapping[str, bytes] = {},
    ) -> None:
        self._prepared, self._member = prepared, member
        self._options, self._templates, self._bundle = options, templates, bundle
        self._rendered: dict[tuple[str, bool, bool, Safeguards], NodeDocuments] = {}
        spec = prepared.cluster.spec
        self._chosen_secrets = resolve_secrets(spec, options)
        self.secrets_by_target = choose_secrets_by_target(
            resolve_targets(spec, options), self._chosen_secrets
        )

    def render(
        self,
        secrets: str,
        *,
        compact: bool = False,
        separate_programs: bool = False,
        safeguards: Safeguards = Safeguards.ALL,
    ) -> NodeDocuments:
        """Return the documents for one way of the private keys."""
        form = secrets, compact, separate_programs, safeguards
        if form not in self._rendered:
            documents = render_node(
                self._prepared.cluster,
                self._member,
                self._prepared.pki,
                self._templates,
                secrets=secrets,
                separate_programs=separate_programs,
                compact=compact,
                safeguards=safeguards,
            )
            self._rendered[form] = replace(documents, bundle=self._bundle)
        return self._rendered[form]

    def package(self, target: Target, secrets: Secrets) -> TargetPackage:
        """Return the payload in the first form that fits: readable, compact, or without programs.

        An operator who asks for embedded keys wants one document, and gets it or an error.
        """
        if not target.has_unknown_limit:
            readable = self._pack(target, self.render(secrets))
            if has_room(target, readable.payload):
                return readable
        whole = self._shrink(target, secrets, Safeguards.ESSENTIAL)
        if whole.fits:
            return whole
        may_separate = self._chosen_secrets != Secrets.EMBED
        separate = may_separate and needs_separate_programs(target, whole.documents, whole.payload)
        smaller = Safeguards.ESSENTIAL, Safeguards.NONE
        return self._shrink(target, secrets, *smaller, separate_programs=separate)

    def _shrink(
        self, target: Target, secrets: Secrets, *fewer: Safeguards, separate_programs: bool = False
    ) -> TargetPackage:
        """Return the compact payload. It has ``fewer`` safeguards only if that makes it fit."""
        render = partial(self.render, secrets, compact=True, separate_programs=separate_programs)
        complete = self._pack(target, render())
        if complete.fits:
            return complete
        smaller = (self._pack(target, render(safeguards=safeguards)) for safeguards in fewer)
        return next((package for package in smaller if package.fits), complete)

    def _pack(self, target: Target, documents: NodeDocuments) -> TargetPackage:
        payload = target.package(documents, self._options.payload)
        return TargetPackage(target=target, documents=documents, payload=payload)

    def check_size(self, package: TargetPackage, *, measure: bool = False) -> list[Problem]:
        """Return the problems with the platform's limit; with ``measure``, also ways out."""
        return list(
            check_size(
                package.target,
                package.documents,
                package.payload,
                measure=self._measure if measure else None,
            )
        )

    def _measure(self, target: Target, secrets: Secrets, spec: Spec) -> int:
        """Return the size of the payload with other choices. New keys are temporary."""
        cluster, pki = replace(self._prepared.cluster, spec=spec), self._prepared.pki
        if spec.pki.algorithm != self._prepared.cluster.spec.pki.algorithm:
            alone = replace(cluster, spec=replace(spec, members=(self._member.plan,), clients=()))
            pki = issue_pki(alone, stored=None, now=cluster.identity.created).pki
        prepared = replace(self._prepared, cluster=cluster, pki=pki)
        options = replace(self._options, secrets=self._chosen_secrets and secrets)
        other = MemberPackager(prepared, self._member, options, self._templates)
        return other.package(target, secrets).payload.counted_size


def find_oversized_seeds(
    session: Session, saved: PreparedCluster | None = None
) -> Iterator[Problem]:
    """Yield an error for the first member whose seed exceeds a limit, without changing anything.

    Such a member could not be replaced. Without ``saved``, this measures the next build.
    """
    with suppress(ImagegenError):  # the commands that need the store report why they cannot use it
        options = {m.name: session.choose_options(m.name) for m in session.spec.members}
        if not any(_has_limit(session.spec, own) for own in options.values()):
            return
        lenient = replace(session.options, for_running_cluster=True)
        prepared = saved or prepare_with_store(session, lenient, session.existing)
        for member in prepared.cluster.members:
            packager = MemberPackager(prepared, member, options[member.name], session.templates)
            for target, secrets in packager.secrets_by_target.items():
                for problem in packager.check_size(packager.package(target, secrets), measure=True):
                    if problem.severity is Severity.ERROR:
                        yield replace(problem, what=f"a seed cannot be built: {problem.what}")
                        return


def _has_limit(spec: Spec, options: Options) -> bool:
    targets = map(load_target, resolve_targets(spec, options))
    return bool(options.payload.limit) or any(target.limit for target in targets)
