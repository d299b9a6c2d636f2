"""Package one member's documents for its targets, so that they fit into each platform's limit."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from imagegen.base.problems import ImagegenError, Problem, Severity
from imagegen.builder.forms import TargetPackage, choose_form
from imagegen.builder.prepare import PreparedCluster, prepare_with_store
from imagegen.documents.contents import Sources
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.render import render_documents
from imagegen.pki.issue import issue_pki
from imagegen.session.options import Options, resolve_secrets, resolve_targets
from imagegen.session.session import Session
from imagegen.specification.model import Spec
from imagegen.specification.secrets import Secrets
from imagegen.targets.limits import check_size, measure_reductions
from imagegen.targets.target import Target, choose_secrets_by_target, load_target


class MemberPackager:
    """The documents of one member, whose readable form is rendered only once."""

    def __init__(
        self, sources: Sources, options: Options, bundle: Mapping[str, bytes] = {}
    ) -> None:
        self._sources, self._options, self._bundle = sources, options, bundle
        self._readable: dict[str, NodeDocuments] = {}
        spec = sources.cluster.spec
        self._chosen_secrets = resolve_secrets(spec, options)
        self.secrets_by_target = choose_secrets_by_target(
            resolve_targets(spec, options), self._chosen_secrets
        )

    def render(self, secrets: str) -> NodeDocuments:
        """Return the readable documents for one way of the private keys."""
        if secrets not in self._readable:
            documents = render_documents(replace(self._sources, secrets=secrets))
            self._readable[secrets] = replace(documents, bundle=self._bundle)
        return self._readable[secrets]

    def package(self, target: Target, secrets: Secrets) -> TargetPackage:
        """Return the payload. An operator who asks for embedded keys wants one document."""
        spec = self._sources.cluster.spec
        lists_users = spec.users or "users" in spec.extra_user_data
        default_user = target.default_user(spec) if lists_users else None
        return choose_form(
            replace(self._sources, secrets=secrets, default_user=default_user),
            target,
            self._options.payload,
            needs_one_document=self._chosen_secrets == Secrets.EMBED,
            render=self._render_form,
        )

    def _render_form(self, form: Sources) -> NodeDocuments:
        if form.separates_programs or form.shortens_programs or form.default_user:
            return replace(render_documents(form), bundle=self._bundle)
        return self.render(form.secrets)

    def check_size(self, package: TargetPackage) -> list[Problem]:
        """Return the problems with the platform's limit, and the ways out."""
        payload = (package.target, package.documents, package.payload)
        is_in_spec = bool(self._chosen_secrets and not self._options.secrets)
        reductions = measure_reductions(*payload, self._measure, is_embed_in_spec=is_in_spec)
        return list(check_size(*payload, reductions))

    def _measure(self, target: Target, secrets: Secrets, spec: Spec) -> int:
        """Return the size of the payload with other choices. New keys are temporary."""
        sources = self._sources
        cluster, pki = replace(sources.cluster, spec=spec), sources.pki
        if spec.pki.algorithm != sources.cluster.spec.pki.algorithm:
            alone = replace(cluster, spec=replace(spec, members=(sources.member.plan,), clients=()))
            pki = issue_pki(alone, stored=None, now=cluster.identity.created).pki
        options = replace(self._options, secrets=self._chosen_secrets and secrets)
        other = MemberPackager(replace(sources, cluster=cluster, pki=pki), options)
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
            packager = MemberPackager(
                prepared.get_sources(member, session.templates), options[member.name]
            )
            for target, secrets in packager.secrets_by_target.items():
                for problem in packager.check_size(packager.package(target, secrets)):
                    if problem.severity is Severity.ERROR:
                        yield replace(problem, what=f"a seed cannot be built: {problem.what}")
                        return


def _has_limit(spec: Spec, options: Options) -> bool:
    targets = map(load_target, resolve_targets(spec, options))
    return bool(options.payload.limit) or any(target.limit for target in targets)
