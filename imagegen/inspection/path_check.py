"""``imagegen check``: find the problems in a file or directory.

The path can be a spec, an output directory or a seed. A seed can be an image, a directory or
one document.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from imagegen.base.paths import is_dir
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    Severity,
    judge_for_check,
    judge_for_seeds,
    select_warnings,
    soften_errors,
)
from imagegen.builder.existing_machines import check_existing_machines
from imagegen.builder.kept_networks import UNNAMED_NIC
from imagegen.builder.member_packager import find_oversized_seeds
from imagegen.builder.packaging import package_members
from imagegen.builder.prepare import prepare_with_store
from imagegen.builder.preview import prepare_preview
from imagegen.builder.spec_notes import collect_notes, suggest_production_settings
from imagegen.builder.stale_seeds import DEADLINE_PASSED, check_draft
from imagegen.builder.terraform_module import check_generations, list_managed_members
from imagegen.documents.backup_files import GET_FILE_BACK
from imagegen.documents.readback import FAULTY_TEMPLATE
from imagegen.documents.render import render_documents
from imagegen.inspection.member_documents import MemberDocuments
from imagegen.inspection.output_directory import check_output, is_output_directory
from imagegen.inspection.seed.inspect import inspect_source
from imagegen.inspection.seed.source import (
    SeedSource,
    has_documents,
    is_spec,
    parse_source,
    read_image,
    read_source,
)
from imagegen.inspection.site_check import check_extra_user_data
from imagegen.session.choices import choose_templates
from imagegen.session.load import load_spec
from imagegen.session.options import Options, resolve_targets
from imagegen.session.session import Session
from imagegen.session.store_guard import warn_of_shared_addresses
from imagegen.specification.checks.nic_names import lacks_nic_name
from imagegen.targets.capabilities import find_dead_ends
from imagegen.targets.target import load_target


def check_path(path: Path, *, now: datetime, jobs: int = 1) -> list[Problem]:
    """Return the errors and warnings about a spec, an output directory or a seed.

    ``jobs`` is the number of clusters of an output directory to check in parallel.
    """
    return list(select_warnings(find_problems(path, now=now, jobs=jobs)))


def find_problems(path: Path, *, now: datetime, jobs: int = 1) -> list[Problem]:
    """Return what :func:`check_path` returns, and also the notes."""
    return list(judge_for_check(_inspect_path(path, now, jobs)))


def _inspect_path(path: Path, now: datetime, jobs: int) -> list[Problem]:
    if is_dir(path) and (is_output_directory(path) or not has_documents(path)):
        return check_output(path, now=now, jobs=jobs)
    try:
        if is_dir(path):
            return check_seed(read_source(path), now=now)
        data = read_image(path)  # read only once, because the path may be a pipe
        if not is_spec(data, source=str(path)):
            return check_seed(parse_source(data, source=str(path)), now=now)
        return _check_spec(path, data, now)
    except ImagegenError as error:
        return list(judge_for_seeds(error.problems))


def _check_spec(path: Path, data: bytes, now: datetime) -> list[Problem]:
    # The store in the default directory, if there is one, has the targets of the last build.
    options = Options(now=now, dry_run=True)
    loaded = load_spec(path, data, now=now, checks_ca_keys=True, pki=options.pki)
    session = Session(loaded, options)
    return [
        *judge_for_seeds(loaded.problems),
        *collect_notes(loaded, now),
        *suggest_production_settings(loaded),
        *check_extra_user_data(loaded),
        *_check_secrets(session),
        *_check_signers(session),
        *_check_templates(session),
        *find_oversized_seeds(session),
        *_check_nic_names(session),
        *_check_targets(session),
        *_warn_of_replaced_machines(session),
        *_check_next_boot(session),
    ]


def _check_secrets(session: Session) -> Iterator[Problem]:
    """Report the missing files of `backup`. Every clone lacks those that the members have."""
    for problem in session.find_missing_secrets():
        if problem.hint == GET_FILE_BACK:
            problem = replace(problem, severity=Severity.NOTE)
        yield problem


def _check_signers(session: Session) -> Iterator[Problem]:
    """Report the certificates that a build would have to sign with a CA whose key is unknown."""
    spec, imported = session.spec, session.loaded.imported
    if not imported:
        return
    with suppress(ImagegenError):  # the commands that need the store report why they cannot use it
        stored = session.existing.pki if session.existing else None
        signed = {*imported.members, *(stored.members if stored else ())}
        members = [f"member {item.name}" for item in spec.members if item.name not in signed]
        signed = {*(stored.clients if stored else ())}
        clients = [f"client {item.name}" for item in spec.clients if item.name not in signed]
        for setting, unsigned in (("ca", members + clients), ("peer_ca", members)):
            copies = [getattr(pki, setting) for pki in (imported, stored) if pki]
            if unsigned and copies[0] and not any(ca.can_sign for ca in copies):
                yield Problem(
                    where=f"{session.loaded.path}: pki.imports.{setting}_certificate",
                    what=f"has no key, so no build signs a certificate for {', '.join(unsigned)}",
                    hint=f"import the CA as `{setting}`, with its `key` or with --ca-signer."
                    " Otherwise import each member's certificate, and remove `clients`",
                )


def _check_templates(session: Session) -> Iterator[Problem]:
    """Report the user's templates if a build would reject them."""
    with suppress(ImagegenError):  # the commands that need the store report why they cannot use it
        last = session.last_build
        try:
            templates = choose_templates(session.loaded, session.options, last).templates
        except ImagegenError as error:
            yield from error.problems
            return
        try:
            if templates.replacements:
                render_documents(prepare_preview(session, session.spec.members[0].name))
        except ImagegenError as error:
            yield from (problem for problem in error.problems if problem.kind == FAULTY_TEMPLATE)


def _check_nic_names(session: Session) -> Iterator[Problem]:
    """Report what a build would. That depends on the store, and on what each target delivers."""
    if any(lacks_nic_name(session.spec, member) for member in session.spec.members):
        try:
            package_members(prepare_with_store(session, session.options, session.existing), session)
        except ImagegenError as error:
            yield from (problem for problem in error.problems if problem.kind == UNNAMED_NIC)


def _check_targets(session: Session) -> Iterator[Problem]:
    """Yield the errors and uncertain warnings of the targets. Only a build reports the rest."""
    spec = session.spec
    with suppress(ImagegenError):  # the commands that need the store report why they cannot use it
        options = (session.choose_options(member.name) for member in spec.members)
        for name in dict.fromkeys(name for own in options for name in resolve_targets(spec, own)):
            yield from (item for item in load_target(name).check(spec) if item.is_uncertain)
            yield from find_dead_ends(spec, [load_target(name)])


def _check_next_boot(session: Session) -> Iterator[Problem]:
    with suppress(ImagegenError):  # as below
        yield from check_existing_machines(session, [m.name for m in session.spec.members])
        if not session.has_run:
            yield from warn_of_shared_addresses(session.spec, session.store, session.options.output)
        if session.existing:
            yield from _compare_with_store(session)


def _compare_with_store(session: Session) -> Iterator[Problem]:
    """Warn if a build would refuse the spec, or would leave out members."""
    try:
        cluster = session.cluster
    except ImagegenError as conflict:
        yield from soften_errors(conflict.problems)
        return
    if session.has_run:
        return
    for problem in check_draft(session, cluster, for_seeds=True):
        if problem.kind == DEADLINE_PASSED:  # that also happens to every healthy cluster
            problem = replace(problem, severity=Severity.NOTE)
        yield problem


def _warn_of_replaced_machines(session: Session) -> Iterator[Problem]:
    with suppress(ImagegenError):  # the commands that need the store report why they cannot use it
        if managed := list_managed_members(session):
            for problem in check_generations(session, session.cluster, managed):
                yield replace(problem, severity=Severity.WARNING)


def check_seed(seed_source: SeedSource, *, now: datetime) -> list[Problem]:
    """Return everything in a seed that cloud-init, first boot or etcd would reject."""
    problems = list(inspect_source(seed_source).problems)
    if user_data := seed_source.documents.get("user-data"):
        where = seed_source.source + ("" if seed_source.files is None else ": user-data")
        documents = MemberDocuments.read(where, user_data)
        problems += (*documents.find_problems(now), *documents.check_deadline(now))
    return problems
