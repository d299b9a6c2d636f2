"""Combine the options of a command with the spec and with the choices of the last build.

An option comes first, then the spec, then the last build, then the default.
"""

import os
from collections.abc import Collection, Iterator
from dataclasses import replace

from imagegen.base.paths import is_dir
from imagegen.base.problems import Problem, ResultWithProblems, create_warning
from imagegen.base.values import frozen
from imagegen.documents.templates import Templates
from imagegen.media.encodings import Encoding
from imagegen.session.load import LoadedSpec
from imagegen.session.options import (
    Options,
    resolve_document_secrets,
    resolve_secrets,
    resolve_targets,
)
from imagegen.session.remembered import Remembered
from imagegen.specification.first_boot import GUARDED_HINT
from imagegen.specification.model import Spec
from imagegen.specification.secrets import Secrets
from imagegen.specification.software import Software
from imagegen.store.last_build import Choices, LastBuild, TemplateCopy
from imagegen.targets.target import Exposure, PayloadOptions, Target, choose_secrets_by_target


def apply_choices(spec: Spec, options: Options, last: Choices) -> Options:
    """Return the options with which to build a member.

    Options add targets to those of the last build, so that its files are kept.
    """
    last = _forget(last, options.forget)
    has_spec_targets = options.targets is None and bool(spec.targets)
    is_unusable = spec.is_plain and last.secrets != Secrets.EMBED
    has_secrets = resolve_secrets(spec, options) is not None or is_unusable
    # The documents keep their way of keys, so that a further target does not change them.
    document_secrets = None if has_spec_targets or has_secrets else last.document_secrets
    targets = {*(options.targets or ()), *(() if has_spec_targets else last.targets)}
    payload = options.payload
    return replace(
        options,
        targets=tuple(sorted(targets)) or options.targets,
        secrets=options.secrets if has_secrets else last.secrets,
        plain=options.plain or document_secrets,
        payload=PayloadOptions(
            encoding=last.encoding if payload.encoding == Encoding.PLAIN else payload.encoding,
            limit=payload.limit or last.limit,
            seed_url=payload.seed_url or last.seed_url,
        ),
    )


def _forget(last: Choices, names: Collection[str]) -> Choices:
    fields_by_name = {
        Remembered.TARGET: ("targets", "document_secrets"),
        Remembered.SECRETS: ("secrets", "document_secrets", "consent"),
        Remembered.ENCODING: ("encoding",),
        Remembered.LIMIT: ("limit",),
        Remembered.SEED_URL: ("seed_url",),
    }
    forgotten = (
        field for name in fields_by_name if name in names for field in fields_by_name[name]
    )
    return replace(last, **{field: getattr(Choices(), field) for field in forgotten})


def record_choices(spec: Spec, options: Options) -> Choices:
    """Return what to remember of the options with which a member was built."""
    has_secrets = resolve_secrets(spec, options) is not None
    return Choices(
        targets=tuple(sorted(resolve_targets(spec, options))),
        secrets=options.secrets,
        document_secrets=None if has_secrets else resolve_document_secrets(spec, options),
        consent=tuple(sorted(target.name for target in list_exposing_targets(spec, options))),
        encoding=options.payload.encoding,
        limit=options.payload.limit,
        seed_url=options.payload.seed_url,
    )


def list_exposing_targets(spec: Spec, options: Options) -> list[Target]:
    """Return the targets whose user-data would have private keys, although others can read it."""
    ways = choose_secrets_by_target(resolve_targets(spec, options), resolve_secrets(spec, options))
    return [t for t, secrets in ways.items() if secrets == Secrets.EMBED != t.secrets]


def check_exposed_keys(spec: Spec, options: Options, last: Choices) -> Iterator[Problem]:
    """Report targets that expose private keys to others without the operator's consent."""
    separate = GUARDED_HINT if spec.is_plain else "pass --secrets split or --secrets external"
    option = "--allow-secrets-over-network"
    accept = f"with {option}"
    if options.for_running_cluster:  # only `imagegen build` has this option
        accept = f"first: imagegen build SPEC --force --target {{}} --secrets embed {option}"
    is_encrypted = str(options.payload.seed_url).startswith("https://")
    consent = _forget(last, options.forget).consent
    for target in list_exposing_targets(spec, options):
        where = f"{spec.cluster}: target {target.name}"
        if not options.allow_secrets_over_network and target.name not in consent:
            message = f"{target.readers} could read the private keys in user-data"
            hint = f"{separate}, or accept the risk {accept.format(target.name)}"
            yield Problem(where=where, what=message, hint=hint)
        elif target.readers is Exposure.NETWORK and not is_encrypted:
            message = "user-data with private keys must be served over HTTPS"
            hint = f"pass --seed-url https://..., or {separate}"
            yield Problem(where=where, what=message, hint=hint)


def choose_served(options: Options, last: LastBuild) -> tuple[Software, ...]:
    """Return the programs to write settings for, including those of earlier builds."""
    earlier = () if Remembered.FOR in options.forget else last.served
    return tuple(software for software in Software if software in (*options.served, *earlier))


@frozen
class ChosenTemplates(ResultWithProblems):
    """The templates of a command, and what the store remembers of them."""

    templates: Templates
    copy: TemplateCopy | None = None


def choose_templates(loaded: LoadedSpec, options: Options, last: LastBuild) -> ChosenTemplates:
    """Load the templates. If a remembered directory is gone, use the store's copy of its files."""
    if loaded.spec.templates:
        directory = options.templates or loaded.path.parent / loaded.spec.templates
        return ChosenTemplates(templates=Templates(directory), problems=())
    stores = options.pki.resolve()
    if options.templates:
        directory = options.templates
    elif last.templates is None or Remembered.TEMPLATES in options.forget:
        return ChosenTemplates(templates=Templates(), problems=())
    elif not is_dir(directory := (stores / last.templates.directory).resolve()):
        warning = create_warning(
            str(directory),
            "is missing, so imagegen is using the store's copy of your templates",
            "Pass the new location of the templates with --templates DIR. To return to the"
            " built-in templates, run: imagegen build SPEC --forget templates --refresh",
        )
        templates = Templates.from_texts(last.templates.files)
        return ChosenTemplates(templates=templates, copy=last.templates, problems=(warning,))
    templates = Templates(directory)
    relative = os.path.relpath(directory.resolve(), stores)
    copy = TemplateCopy(directory=relative, files=templates.replacements)
    return ChosenTemplates(templates=templates, copy=copy, problems=())
