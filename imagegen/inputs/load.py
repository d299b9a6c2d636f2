"""Read spec files, with the files that they refer to."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from datetime import datetime
from functools import cache, partial
from pathlib import Path
from shlex import quote
from typing import TypeAlias

from imagegen.base.files import detect_encoding
from imagegen.base.parallel import map_parallel
from imagegen.base.paths import is_dir
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    Severity,
    create_note,
    create_warning,
    explain_os_errors,
    judge_for_seeds,
    raise_errors,
    soften_errors,
)
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.documents.cloud_config import FOR_DEFAULT_USER, can_become_root
from imagegen.documents.contents import check_named_files
from imagegen.documents.path_conflicts import (
    find_path_conflicts,
    list_guest_paths,
    list_user_data_paths,
)
from imagegen.etcd.advisories import check_release
from imagegen.etcd.variable_combinations import check_settings
from imagegen.inputs.backup_secrets import read_backup_secrets
from imagegen.inputs.firewall import check_firewall
from imagegen.inputs.options import Options
from imagegen.inputs.pinned_files import check_bundle
from imagegen.inputs.proxy_passwords import check_proxy_passwords
from imagegen.inputs.site_rules import check_site_rules
from imagegen.inputs.source_addresses import check_source_addresses
from imagegen.inputs.watched_disks import check_watched_disks
from imagegen.media.encodings import get_file_text
from imagegen.pki.imported_certificates import read_imports
from imagegen.pki.model import ImportedPki
from imagegen.pki.passphrase import Passphrase
from imagegen.specification.distributions import get_default_user
from imagegen.specification.families import RED_HAT
from imagegen.specification.first_boot import PLAIN_LIMITS
from imagegen.specification.model import Spec
from imagegen.specification.openpgp import find_expiry
from imagegen.specification.read import read_spec
from imagegen.specification.yaml_nodes import format_path
from imagegen.store.store import Store
from imagegen.targets.logins import check_ssh_user
from imagegen.targets.target import EXISTING, load_target

#: Maximum size of a spec in bytes, ten times the size of a spec with 1,000 members.
MAX_SPEC_SIZE = 2 * 1024 * 1024

_PkiImporter: TypeAlias = Callable[[Spec, Path], tuple[ImportedPki | None, Sequence[Problem]]]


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
        with explain_os_errors(path, hint=hint), path.open("rb") as file:
            data = file.read(MAX_SPEC_SIZE + 1)
    if len(data) > MAX_SPEC_SIZE:
        raise ImagegenError("is too large for a spec", where=str(path), hint="the limit is 2 MiB")
    try:
        return data.decode(detect_encoding(data))
    except UnicodeDecodeError as error:
        raise ImagegenError(
            f"is not UTF-8 text (byte {error.start})",
            where=str(path),
            hint="save it as UTF-8; for a file from Windows: iconv -f WINDOWS-1252 -t UTF-8 "
            f"{quote(str(path))} > cluster-utf8.yaml",
        ) from None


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
    # These checks do not depend on the cluster's identity, so they use a placeholder.
    identity = Identity(store_id="", token=spec.token or "token", created=datetime.min)
    cluster = Cluster(spec=spec, identity=identity)
    for problem in (
        *problems,
        *backup.problems,
        *_check_settings(cluster),
        *_check_setting_files(cluster),
        *find_path_conflicts(list_guest_paths(cluster)),
        *(check_bundle(spec, path.parent) if reads_files else ()),
        *_check_targets(spec),
        *check_ssh_user(spec),
        *check_site_rules(spec),
        *check_firewall(cluster),
        *check_source_addresses(cluster, imported),
        *check_watched_disks(spec),
        *check_proxy_passwords(spec),
        *_check_source_keys(spec, now),
    ):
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


def _check_targets(spec: Spec) -> Iterator[Problem]:
    for index, name in enumerate(spec.targets):
        try:
            load_target(name)
        except ImagegenError as error:
            [problem] = error.problems
            yield replace(problem, where=f"targets[{index}]")


def _check_source_keys(spec: Spec, now: datetime) -> Iterator[Problem]:
    """Warn about expired keys of APT sources, because apt then rejects the source."""
    for index, source in enumerate(spec.install.apt.sources if spec.install.apt else ()):
        if (expiry := find_expiry(source.key)) and expiry <= now:
            message = f"expired on {expiry:%Y-%m-%d}, so apt will reject this source"
            hint = "download the key again; its publisher has probably extended the expiry date"
            yield create_warning(f"install.apt.sources[{index}].key", message, hint)


def _check_settings(cluster: Cluster) -> Iterator[Problem]:
    """Check the settings that each member passes to etcd, set by the operator or by imagegen."""
    spec = cluster.spec
    places = {name: format_path(setting.path) for name, setting in spec.etcd.explicit_settings()}
    if spec.etcd.metrics:
        places["ETCD_LISTEN_METRICS_URLS"] = "etcd.metrics"
    operator_settings, reported = spec.etcd.explicit_variables.keys(), set[str]()
    # Members differ only in their addresses, and this setting can contain one.
    differ_by_member = "ETCD_LISTEN_METRICS_URLS" in places
    for member in cluster.members if differ_by_member else cluster.members[:1]:
        settings = cluster.settings(member)
        for names, problem in check_settings(settings, [spec.etcd_version]):
            if problem.what not in reported and not operator_settings >= set(names):
                reported.add(problem.what)
                where = ", ".join(places.get(name, name) for name in names)
                yield replace(problem, where=where)


def _check_setting_files(cluster: Cluster) -> Iterator[Problem]:
    spec = cluster.spec
    rendered_paths = {guest_path.path for guest_path in list_user_data_paths(cluster)}
    # CRLs are written only once a certificate was revoked.
    rendered_paths -= {cluster.crl_path, cluster.peer_crl_path}
    extra_files = {
        file["path"]: get_file_text(file) for file in spec.extra_user_data.get("write_files", ())
    }
    files = dict.fromkeys(rendered_paths, "") | extra_files
    for problem in check_named_files(spec.etcd.settings, files):
        yield replace(problem, where=f"etcd.settings.{problem.where}")


def collect_notes(loaded: LoadedSpec, now: datetime) -> Iterator[Problem]:
    """Return notes on a valid spec that the operator should know about."""
    spec = loaded.spec
    yield from check_etcd_release(loaded, now)
    if spec.is_plain:
        where = f"{loaded.path}: first_boot"
        yield create_note(where, PLAIN_LIMITS, summary=PLAIN_LIMITS)
    if spec.family is RED_HAT:
        yield from _note_red_hat_limits(loaded)
    extra = spec.extra_user_data
    if not (
        spec.ssh_authorized_keys
        or any(user.ssh_authorized_keys and user.sudo for user in spec.users)
        or extra.keys() & {*FOR_DEFAULT_USER, "chpasswd"}
        or any(map(can_become_root, extra.get("users", ())))
        or spec.install.mode == "preinstalled"
        or EXISTING in spec.targets
    ):
        yield create_note(
            str(loaded.path),
            "no user has both an SSH key and root access; later maintenance scripts must run "
            "as root on the members",
            "unless your platform or image provides an SSH key, set ssh_authorized_keys or add a"
            " user with a key and `sudo: true`",
            summary="no user can log in and become root: see ssh_authorized_keys in "
            "`imagegen docs spec`",
        )


def _note_red_hat_limits(loaded: LoadedSpec) -> Iterator[Problem]:
    distribution = loaded.spec.distribution
    message = (
        f"support for {distribution} is experimental: it was not tested on a system of the Red Hat"
        " family, or with an enforced SELinux policy"
    )
    hint = "See `imagegen docs platforms the-red-hat-family`"
    where = f"{loaded.path}: distribution"
    yield create_note(where, message, hint, summary=message, kind="experimental")
    if loaded.spec.backup:
        message = f"backups need restic in the image: imagegen cannot install it on {distribution}"
        yield create_note(f"{loaded.path}: backup", message, hint, summary=message)


def suggest_production_settings(loaded: LoadedSpec) -> Iterator[Problem]:
    """Yield notes on settings that `imagegen init` writes, and that other specs may lack."""
    spec, where = loaded.spec, str(loaded.path)
    compacts = spec.etcd.auto_compaction or "ETCD_AUTO_COMPACTION_RETENTION" in spec.etcd.settings
    if not compacts and not spec.has_kubernetes_client:
        yield create_note(
            where,
            "etcd keeps every old revision, until its quota is full and it rejects writes",
            "Set `etcd.auto_compaction: 1h`, unless a client compacts. Kubernetes does, but"
            " Patroni does not",
            kind="no-compaction",
        )
    if spec.ssh_authorized_keys and spec.distribution and not spec.ssh.user:
        renamed = (load_target(name).default_user(spec) for name in spec.targets)
        user = next(filter(None, renamed), get_default_user(spec.distribution))
        yield create_note(
            where,
            f"the SSH keys are for user {user}, but --ssh logs in with your own user name",
            f"Set `ssh.user: {user}`, unless your SSH configuration names that user",
            kind="no-ssh-user",
        )


def check_etcd_release(loaded: LoadedSpec, now: datetime) -> Iterator[Problem]:
    """Report known faults and the support status of the etcd release in the spec."""
    spec = loaded.spec
    if version := spec.etcd_release:
        setting = "release.version" if spec.install.mode == "release" else spec.install.mode
        yield from check_release(
            version,
            now=now,
            where=f"{loaded.path}: install.{setting}",
            tracker=spec.package_tracker,
            settings=spec.etcd.settings,
        )
