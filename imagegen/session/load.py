"""Read spec files, with the files that they refer to."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from datetime import datetime
from functools import cache, partial
from pathlib import Path

from imagegen.base.files import SMALL_FILE, decode_text
from imagegen.base.parallel import map_parallel
from imagegen.base.paths import is_dir
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    Severity,
    create_note,
    explain_os_errors,
    judge_for_seeds,
    raise_errors,
    soften_errors,
)
from imagegen.base.user_files import open_input
from imagegen.base.values import frozen
from imagegen.pki.imported_certificates import read_imports
from imagegen.pki.model import ImportedPki
from imagegen.pki.passphrase import Passphrase
from imagegen.session.backup_secrets import read_backup_secrets
from imagegen.session.cluster_checks import check_as_cluster
from imagegen.session.options import Options
from imagegen.specification.model import Spec
from imagegen.specification.read import read_spec
from imagegen.store.store import Store

type _PkiImporter = Callable[[Spec, Path], tuple[ImportedPki | None, Sequence[Problem]]]


@frozen
class LoadedSpec(ResultWithProblems):
    """A valid spec, with the certificates that it imports."""

    path: Path
    spec: Spec
    imported: ImportedPki | None = field(repr=False)
    backup_secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: The content of the file, which may have been a pipe.
    text: str = field(default="", repr=False)
    #: Why no seeds can be made from this spec. For a running cluster, these are only warnings.
    seed_errors: tuple[Problem, ...] = ()
    #: Why the spec lacks the files of `extra_user_data`. No command may then write a seed.
    site_errors: tuple[Problem, ...] = ()
    #: Why ``backup_secrets`` lacks files. Rendering such a file for a member fails.
    missing_secrets: tuple[Problem, ...] = ()

    def note_missing_secrets(self) -> Iterator[Problem]:
        """Yield the notes of a command that continues without those files."""
        for problem in self.missing_secrets:
            yield create_note(problem.where, f"was not compared: {problem.what}")

    def skip_missing_secrets(self, placeholder: str = "") -> LoadedSpec:
        """Return a spec with a placeholder, or nothing, for those files. No member may get them."""
        skipped = {item.where.removeprefix("backup."): placeholder for item in self.missing_secrets}
        return replace(self, backup_secrets={**self.backup_secrets, **skipped})


def load_specs(
    paths: Sequence[Path], options: Options, *, jobs: int = 1, for_seeds: bool = True
) -> list[LoadedSpec]:
    """Read and check every spec and all files that it refers to, before anything is written."""
    loaded: list[LoadedSpec] = []
    problems: list[Problem] = []
    first: dict[str, LoadedSpec] = {}
    read = partial(_load_or_return_error, options=options, for_seeds=for_seeds)
    for path, item in zip(paths, map_parallel(read, paths, jobs=jobs), strict=True):
        if isinstance(item, ImagegenError):
            problems += item.problems
            continue
        loaded.append(item)
        name = item.spec.cluster
        if first.setdefault(name, item) is not item:
            message = f"cluster {name} is already defined by {first[name].path}"
            hint = "give each cluster its own name"
            problems.append(Problem(where=str(path), what=message, hint=hint))
    names = {member.name: None for item in loaded for member in item.spec.members}
    hint = f"members: {', '.join([*names][:9])}{', ...' * (len(names) > 9)}"
    problems += [
        Problem(where="--member", what=f"{name} is not in any spec", hint=hint)
        for name in options.members
        if name not in names and not problems
    ]
    raise_errors(problems)
    return loaded


def _load_or_return_error(
    path: Path, *, options: Options, for_seeds: bool
) -> LoadedSpec | ImagegenError:
    try:
        return load_spec(
            path,
            now=options.now,
            passphrase=options.passphrase,
            ca_signer=options.ca_signer,
            for_seeds=for_seeds,
            pki=options.pki,
        )
    except ImagegenError as error:
        return error


def read_spec_text(path: Path, data: bytes | None = None) -> str:
    """Return a spec's text. Pass ``data`` if its file was already read, such as a pipe."""
    if data is None:
        hint = "pass the spec, a YAML file" if is_dir(path) else "create it: imagegen init"
        with explain_os_errors(path, hint=hint), open_input(path) as file:
            data = file.read(SMALL_FILE + 1)
    if len(data) > SMALL_FILE:
        hint = f"the limit is {SMALL_FILE >> 20} MiB"
        raise ImagegenError("is too large for a spec", where=str(path), hint=hint)
    return decode_text(data, str(path))


def load_spec(
    path: Path | str,
    data: bytes | None = None,
    *,
    now: datetime,
    passphrase: Passphrase = None,
    ca_signer: str | None = None,
    checks_ca_keys: bool = False,
    for_seeds: bool = True,
    pki: Path | None = None,
) -> LoadedSpec:
    """Read and check a spec and the certificates that it imports.

    ``data`` is as for :func:`read_spec_text`. The key of an imported CA is read only to sign, or
    with ``checks_ca_keys``. If the spec does not name one, the program ``ca_signer`` signs. Other
    imported keys may be missing if the store below ``pki`` has them.

    Members read a bundle and the files of `extra_user_data` only at their first boot. So unless the
    spec is ``for_seeds``, a missing or faulty one is a warning.
    """
    path = Path(path)
    text = read_spec_text(path, data)
    import_pki = partial(
        read_imports,
        now=now,
        passphrase=passphrase,
        signer=ca_signer,
        checks_ca_keys=checks_ca_keys,
        list_stored_keys=cache(partial(_list_stored_keys, pki)),
    )
    try:
        return _load_text(path, text, now, import_pki, reads_files=True)
    except ImagegenError as error:
        if for_seeds:
            raise
        errors = tuple(item for item in error.problems if item.severity is Severity.ERROR)
    loaded = _load_text(path, text, now, import_pki, reads_files=False)
    warnings = (replace(item, blocks_seeds=True) for item in soften_errors(errors))
    return replace(
        loaded,
        problems=(*warnings, *loaded.problems),
        seed_errors=(*errors, *loaded.seed_errors),
        site_errors=errors,
    )


def _list_stored_keys(pki: Path | None, cluster: str) -> list[str]:
    """Return the keys of the members and clients in a cluster's store."""
    if not pki or not (stored := Store(pki, cluster).load()):
        return []
    credentials = list(stored.pki.client_credentials.values())
    for member in stored.pki.members.values():
        credentials += (member.server, member.peer)
    return [credential.key_pem for credential in credentials]


def _load_text(
    path: Path, text: str, now: datetime, import_pki: _PkiImporter, *, reads_files: bool
) -> LoadedSpec:
    spec, reader = read_spec(text, source=str(path), reads_files=reads_files)
    imported: ImportedPki | None = None
    problems: Sequence[Problem] = ()
    if spec.pki.imports:
        imported, problems = import_pki(spec, path.parent)
    backup = read_backup_secrets(spec, path.parent)
    problems = (
        *problems,
        *backup.problems,
        *check_as_cluster(spec, imported, path.parent if reads_files else None, now),
    )
    for problem in problems:
        reader.add_named_problem(problem)
    raise_errors(reader.problems)
    return LoadedSpec(
        path=path,
        spec=spec,
        text=text,
        imported=imported,
        backup_secrets=backup.contents,
        missing_secrets=tuple(backup.missing),
        problems=tuple(reader.problems),
        seed_errors=judge_for_seeds(problem for problem in reader.problems if problem.blocks_seeds),
    )
