"""Checks of an output directory: its manifest, its files, and the documents of its members."""

import hashlib
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import field, replace
from datetime import datetime
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from cryptography.x509 import Certificate

from imagegen.base.files import read_small_file
from imagegen.base.parallel import map_parallel
from imagegen.base.paths import exists, is_dir, is_file, is_symlink, list_matching
from imagegen.base.problems import ImagegenError, Problem, Severity, create_note, create_warning
from imagegen.base.strays import is_metadata, recognize_stray
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.builder import monitoring
from imagegen.documents import guest
from imagegen.documents.backup_files import SECRET_NAMES
from imagegen.documents.output_names import (
    CLIENT,
    INSTALL_SCRIPT,
    KEYS,
    KEYS_DISC,
    MANIFEST,
    MEMBERS,
    MONITORING,
    ROLLOUTS,
    SEED,
    SNAPSHOT_DISC,
)
from imagegen.inspection.member_documents import (
    MemberDocuments,
    make_error,
    parse_mapping,
    select_mappings,
)
from imagegen.inspection.seed.inspect import inspect_documents, inspect_volume
from imagegen.inspection.seed.limited_yaml import get_items
from imagegen.inspection.seed.source import read_image
from imagegen.inspection.seed.write_files import PRIVATE_KEY
from imagegen.media.iso_reader import read_seed
from imagegen.media.nocloud import REQUIRED
from imagegen.media.seed_files import SeedVolume
from imagegen.pki.certificate_checks import check_credential
from imagegen.pki.model import Credential, Leaf, Role
from imagegen.pki.pem import KEY_ENDING, parse_certificates
from imagegen.session.artifacts import warn_of_exposed_output
from imagegen.session.manifest import HINT, list_files, read_manifest
from imagegen.specification.nics import find_addresses
from imagegen.specification.secrets import Secrets

#: The endings of files that do not have secrets. Keys and the install script are exceptions.
_WITHOUT_SECRETS = (".md", ".pem", ".sh", ".tf", ".xml")


def is_output_directory(directory: Path) -> bool:
    """Tell whether a directory has the output of a build, for one cluster or several."""
    return exists(directory / MANIFEST) or any(directory.glob(f"*/{MANIFEST}"))


def check_output(directory: Path, *, now: datetime, jobs: int = 1) -> list[Problem]:
    """Return all problems of an output directory with one cluster or several.

    Raises:
        OSError: no cluster was found, and a part of the directory is not readable.
    """
    if exists(directory / MANIFEST):
        return _list_problems(directory, now)
    hint = "delete it, because it may contain private keys"
    leftovers = [
        make_error(path, "is left over from an interrupted build", hint)
        for path in sorted(directory.glob(".*.partial"))
    ]
    clusters = sorted(
        path.parent
        for path in directory.glob(f"*/{MANIFEST}")
        if not path.parent.match(".*.partial")
    )
    if not clusters:
        for folder in (directory, *filter(is_dir, directory.iterdir())):
            any(folder.iterdir())  # raises permission errors, which glob ignores
        message = f"has no {MANIFEST}, and neither do its subdirectories"
        hint = "pass the output directory of `imagegen build`"
        return [*leftovers, make_error(directory, message, hint)]
    return sum(map_parallel(partial(_list_problems, now=now), clusters, jobs=jobs), leftovers)


def _list_problems(directory: Path, now: datetime) -> list[Problem]:
    return list(_check_cluster(directory, now))


def _check_cluster(directory: Path, now: datetime) -> Iterator[Problem]:
    try:
        manifest = read_manifest(directory)
    except ImagegenError as error:
        yield from error.problems
        return
    if manifest is None:  # the manifest exists, but is empty or truncated
        yield make_error(directory / MANIFEST, "is truncated")
        return
    yield from _check_modes(directory)
    deleted = {name for entry in manifest["members"] for name in _list_deleted(entry, directory)}
    if deleted:
        message = f"cannot check {format_count(len(deleted), 'deleted seed file')}"
        yield create_note(
            str(directory), message, "If new machines need these files, run `imagegen build` again"
        )
    if SNAPSHOT_DISC in list_files(manifest) and not exists(directory / SNAPSHOT_DISC):
        deleted.add(SNAPSHOT_DISC)  # the last step of a restore, and no later build writes it again
        hint = f"If a new member still waits for the snapshot, copy it to {guest.SNAPSHOT} there"
        yield create_note(str(directory), f"cannot check the deleted {SNAPSHOT_DISC}", hint)
    files = {name: details for name, details in list_files(manifest).items() if name not in deleted}
    yield from _check_files(directory, files)
    members: dict[str, MemberDocuments] = {}
    instance_ids: dict[str, str] = {}
    for entry in manifest["members"]:
        if entry["name"] in members:
            yield make_error(directory / MANIFEST, f"lists {entry['name']} twice", HINT)
        elif built := _read_member(directory / MEMBERS / entry["name"]):
            members[entry["name"]] = built.member
            yield from _check_member(built, entry, manifest, instance_ids, now)
    late = (problem for member in members.values() for problem in member.check_deadline(now))
    yield from islice(late, 1)  # the members share their deadline
    yield from _check_unlisted_files(directory, manifest)
    yield from _check_cluster_consistency(members)
    if not manifest.get("shared_key"):  # the spec has accepted that, with `allow_shared_key`
        yield from _check_shared_keys(members, directory)
    yield from _check_ca_keys(members, directory)
    if is_dir(directory / CLIENT):
        yield from _check_client_credentials(manifest, directory / CLIENT, members, now)


def _list_deleted(entry: Mapping[str, Any], directory: Path) -> list[str]:
    """Return a member's files that are missing because its private keys were deleted."""
    folder = directory / MEMBERS / entry["name"]
    missing = [name for name in entry["files"] if not exists(directory / name)]
    if not exists(folder / "user-data"):
        return missing
    keys = (name for name in missing if {KEYS, KEYS_DISC} & {*Path(name).parts[2:3]})
    return [] if list_matching(folder / KEYS, "*") else list(keys)


@frozen
class _BuiltMember:
    """The files in a member's folder, ``base``."""

    base: Path
    documents: Mapping[str, bytes] = field(repr=False)
    member: MemberDocuments = field(repr=False)
    key_image: SeedVolume | None


def _read_member(base: Path) -> _BuiltMember | None:
    """Read a member's documents and keys. Return None if it has no user-data."""
    documents = {
        document: (base / document).read_bytes()
        for document in ("user-data", "meta-data", "network-config")
        if is_file(base / document)
    }
    if "user-data" not in documents:
        return None  # _check_files reports the missing file
    key_image = _read_key_image(base)
    keys = {
        path.name: path.read_bytes() for path in list_matching(base / KEYS, "*") if is_file(path)
    }
    keys |= {file.name: file.content for file in (key_image.files if key_image else ())}
    member = MemberDocuments.read(
        str(base / "user-data"),
        documents["user-data"],
        {name: data.decode("utf-8", "replace") for name, data in keys.items()},
    )
    return _BuiltMember(base=base, documents=documents, member=member, key_image=key_image)


def _check_member(
    built: _BuiltMember,
    entry: Mapping[str, Any],
    manifest: Mapping[str, Any],
    instance_ids: dict[str, str],
    now: datetime,
) -> Iterator[Problem]:
    """Check a member's files, and compare them with each other and with its manifest entry."""
    base, documents, member = built.base, built.documents, built.member
    distribution = str(manifest.get("distribution"))
    document_problems = inspect_documents(documents, source=str(base), distribution=distribution)
    yield from document_problems
    has_errors = any(problem.severity is Severity.ERROR for problem in document_problems)
    if not member.config and not member.read_problems and not has_errors:
        yield make_error(member.where, f"{guest.CONFIG} is not in write_files")
    yield from member.find_problems(now)
    yield from _check_entry(entry, manifest, member, base)
    yield from _check_separate_keys(member, base, built.key_image)
    if not has_errors:
        yield from _check_meta_data(documents.get("meta-data", b""), member, instance_ids, base)
        yield from _check_network(
            documents.get("network-config", b""), entry.get("address"), member, base
        )
    if is_file(base / SEED):
        yield from _check_seed(base / SEED, documents, member)


def _check_unlisted_files(directory: Path, manifest: Mapping[str, Any]) -> Iterator[Problem]:
    listed = {directory / name for name in (MANIFEST, *list_files(manifest))}
    for path in _list_checked_paths(directory):
        if path in listed or not is_file(path):
            continue
        # Users may keep their own files next to credentials and scripts.
        if path.relative_to(directory).parts[0] not in (CLIENT, MONITORING, *ROLLOUTS):
            yield make_error(path, "is not in the manifest", "delete this file")
        elif (stray := recognize_stray(path.name)) and (
            stray.original.endswith((KEY_ENDING, "password")) or _contains_key(path)
        ):
            message = "looks like a stray copy of a private key or a password"
            yield create_warning(str(path), message, "delete this file")


def _list_checked_paths(directory: Path) -> list[Path]:
    """Return everything below a directory, except stray files that do not have secrets."""
    return [
        path
        for path in sorted(directory.rglob("*"))
        if not _is_harmless_stray(path, directory) or _contains_key(path)
    ]


def _contains_key(path: Path) -> bool:
    with suppress(OSError):
        return is_file(path) and bool(PRIVATE_KEY.search(read_small_file(path)))
    return False


def _is_harmless_stray(path: Path, directory: Path) -> bool:
    """Tell whether a path is stray, and not named like a copy of a seed, a key or a password."""
    if any(map(is_metadata, path.relative_to(directory).parts)):
        return True
    stray = recognize_stray(path.name)
    if not stray:
        return False
    if not stray.original:
        return True
    original = path.parent / stray.original
    if original.name.endswith(KEY_ENDING) or original.match(INSTALL_SCRIPT):
        return False
    return original.name == MANIFEST or original.suffix in _WITHOUT_SECRETS or _is_script(original)


def _is_script(path: Path) -> bool:
    with suppress(OSError), path.open("rb") as file:
        return file.read(2) == b"#!"
    return False


def _check_modes(directory: Path) -> Iterator[Problem]:
    for warning in warn_of_exposed_output(directory):
        yield replace(warning, severity=Severity.ERROR)
        return
    for path in [directory, *_list_checked_paths(directory)]:
        mode = stat.S_IMODE(path.lstat().st_mode)
        if is_symlink(path):
            yield make_error(path, "is a symbolic link, which imagegen never creates")
        elif mode & 0o077 and not (_is_public(path, directory) and not mode & 0o022):
            message = f"has mode {mode:04o}: other users may be able to read keys"
            yield make_error(path, message, f"chmod {'0700' if is_dir(path) else '0600'} {path}")


def _is_public(path: Path, directory: Path) -> bool:
    """Tell whether a build lets other users read a path, such as the files for Prometheus."""
    name = path.relative_to(directory).as_posix()
    return name == MONITORING or (name in monitoring.FILES and not name.endswith(KEY_ENDING))


def _check_files(directory: Path, files: Mapping[str, Any]) -> Iterator[Problem]:
    for name, expected in files.items():
        path = directory / name
        try:
            data = path.read_bytes()
        except OSError as error:
            yield make_error(path, f"cannot be read: {error.strerror}")
            continue
        if hashlib.sha256(data).hexdigest() != expected["sha256"]:
            hint = (
                "edit the spec or a template instead of this file, then run `imagegen build SPEC"
                " --refresh`"
            )
            yield make_error(path, "was changed after the build", hint)


def _read_key_image(base: Path) -> SeedVolume | None:
    """Return the image with a member's private keys, or None if it is missing or damaged."""
    with suppress(ImagegenError):  # _check_files reports that the image was changed
        return read_seed(read_image(base / KEYS_DISC))
    return None


def _check_seed(
    path: Path, documents: Mapping[str, bytes], member: MemberDocuments
) -> Iterator[Problem]:
    try:
        seed = read_seed(read_image(path), source=str(path))
    except ImagegenError as error:
        yield from error.problems
        return
    label = member.get_install_setting("seed_label")
    yield from inspect_volume(seed, source=str(path), label=label)
    for name, content in documents.items():
        file = seed.find(name)
        if file is None and name not in REQUIRED:  # inspect_volume reports missing required files
            yield make_error(
                path, f"does not contain {name}, although that file exists next to the image"
            )
        elif file and file.content != content:
            yield from inspect_documents({name: file.content}, source=str(path))
            # The plain documents may come from a target that stores private keys separately.
            if PRIVATE_KEY.search(content) or not PRIVATE_KEY.search(file.content):
                yield make_error(
                    path, f"{name} in the image differs from the copy next to the image"
                )


def _check_entry(
    entry: Mapping[str, Any], manifest: Mapping[str, Any], member: MemberDocuments, base: Path
) -> Iterator[Problem]:
    details = {
        key: entry.get(key) for key in ("member_id", "instance_id", "client_url", "peer_url")
    }
    details |= {"member": entry["name"]}
    details |= {key: manifest[key] for key in ("cluster", "cluster_id")}
    # Without the first-boot program, user-data has only some of these details.
    known = details if member.config and not member.is_plain else member.config
    values = [(key, member.config.get(key), details[key]) for key in details if key in known]
    if member.settings:
        token = member.settings.get("ETCD_INITIAL_CLUSTER_TOKEN")
        values.append(("the token", token, manifest["token"]))
    for name, value, expected in values:
        if value != expected:
            message = f"{name} is {value}, but {expected} in the manifest"
            yield make_error(base / "user-data", message)
    serials = {str(item.get("serial")) for item in select_mappings(entry.get("certificates"))}
    for path, serial in member.list_serials().items():
        if serial not in serials:
            message = f"the serial number {serial} is not in the manifest"
            yield make_error(f"{member.where}: {path}", message)


def _check_separate_keys(
    member: MemberDocuments, base: Path, key_image: SeedVolume | None
) -> Iterator[Problem]:
    """Check that the keys outside of user-data match those that first boot expects."""
    required = {Path(path).name for path in member.list_key_paths()}
    where = base / (KEYS_DISC if is_file(base / KEYS_DISC) else KEYS)
    others = {*SECRET_NAMES, *guest.SEPARATE_PROGRAMS.values()}  # the manifest has their digests
    if member.secrets == Secrets.EMBED:
        # Another target may store the same keys separately.
        embedded = {Path(path).name: member.find_key(path) for path in member.list_key_paths()}
        for name, key in sorted(member.keys.items()):
            if name not in others and key != embedded.get(name):
                yield make_error(where, f"{name} differs from the key in user-data")
        return
    is_deleted = not member.keys and key_image is None
    for name in () if is_deleted else sorted(required - member.keys.keys()):
        yield make_error(where, f"does not contain the private key {name}")
    for name in sorted(member.keys.keys() - required - others):
        yield make_error(where, f"contains {name}, which first boot does not use")
    expected = member.config["keys"].get("disk")
    if key_image and key_image.label != expected:
        message = f"the volume label is {key_image.label}, but first boot looks for {expected}"
        yield make_error(where, message)


def _check_meta_data(
    data: bytes, member: MemberDocuments, instance_ids: dict[str, str], base: Path
) -> Iterator[Problem]:
    meta = parse_mapping(data)
    identifier = str(meta.get("instance-id"))
    if identifier in instance_ids:
        message = f"has the same instance-id as member {instance_ids[identifier]}"
        yield make_error(base / "meta-data", message)
    instance_ids.setdefault(identifier, base.name)
    if member.config and not member.is_plain and member.config.get("instance_id") != identifier:
        yield make_error(base / "meta-data", "the instance-id differs from the one in user-data")
    if (hostname := meta.get("local-hostname")) != base.name:
        shown = "not set" if hostname is None else repr(hostname)
        message = f"local-hostname is {shown}, but the member name is {base.name}"
        yield make_error(base / "meta-data", message)


def _check_network(
    data: bytes, address: object, member: MemberDocuments, base: Path
) -> Iterator[Problem]:
    """Check that network-config has all addresses of a member, unless it uses DHCP."""
    configured = set(map(str, find_addresses(parse_mapping(data)) or ()))
    served = map(str, get_items(member.config.get("addresses")))
    missing = [item for item in (str(address), *served) if configured and item not in configured]
    if not missing:
        return
    where, message = base / "network-config", f"does not configure {missing[0]}"
    if missing[0] == address:
        yield make_error(where, f"{message}, the address of the member")
    else:
        yield create_warning(
            str(where),
            f"{message}, on which etcd must listen",
            "first boot waits for this address, so make sure that a VPN or another service adds it",
        )


def _check_cluster_consistency(members: Mapping[str, MemberDocuments]) -> Iterator[Problem]:
    """Check that all members have the same cluster settings and trust a common CA."""
    for setting in ("ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_TOKEN"):
        values: dict[str | None, str] = {}
        for name, member in members.items():
            # The member list may differ: a member that joined later has the list of that time.
            joined = member.settings.get("ETCD_INITIAL_CLUSTER_STATE") == "existing"
            if member.settings and not (joined and setting == "ETCD_INITIAL_CLUSTER"):
                values.setdefault(member.settings.get(setting), name)
        if len(values) > 1:
            first, second = list(values.values())[:2]
            message = f"{setting} differs from the value on member {first}"
            hint = "rebuild the files for all members: run `imagegen build SPEC --force`"
            yield make_error(members[second].where, message, hint)
    for part in ("client", "peer"):
        first, expected = "", frozenset[Certificate]()
        for name, member in members.items():
            trusted = member.list_cas(f"{part}_ca")
            if not expected:
                first, expected = name, trusted
            # While a CA is being replaced, some members trust both the old and the new one.
            elif trusted and not trusted & expected:
                message = f"the {part} CA differs from the one on member {first}"
                hint = "build all members from the same store, so that they trust the same CA"
                yield make_error(member.where, message, hint)


def _check_client_credentials(
    manifest: Mapping[str, Any], folder: Path, members: Mapping[str, MemberDocuments], now: datetime
) -> Iterator[Problem]:
    """Check that the clients' credentials are valid and signed by the CA that members trust."""
    ca = _read_text(folder / "ca.pem")
    if ca is None:
        yield make_error(folder / "ca.pem", "is missing: clients cannot verify the members")
        return
    try:
        authorities = frozenset(parse_certificates(ca))
    except ValueError as error:
        yield make_error(folder / "ca.pem", str(error))
        return
    for name, member in members.items():
        trusted = member.list_cas("client_ca")
        if trusted and not trusted & authorities:
            yield make_error(
                folder / "ca.pem", f"is not the CA that issued {name}'s server certificate"
            )
            return
    for entry in select_mappings(manifest.get("clients")):
        name = str(entry.get("name"))
        certificate, key = (_read_text(folder / f"{name}{suffix}.pem") for suffix in ("", "-key"))
        if certificate is None or key is None:
            missing = folder / f"{name}{'-key' if certificate else ''}.pem"
            yield make_error(missing, f"is missing: client {name} cannot connect to the cluster")
            continue
        leaf = Leaf(owner=name, role=Role.CLIENT, common_name="", days=0)
        credential = Credential(certificate_pem=certificate, key_pem=key)
        where = str(folder / f"{name}.pem")
        yield from check_credential(credential, leaf, ca_pem=ca, now=now, where=where)


def _read_text(path: Path) -> str | None:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None


def _check_shared_keys(
    members: Mapping[str, MemberDocuments], directory: Path
) -> Iterator[Problem]:
    """Check that each member has its own keys for TLS. Those for tokens and backups are shared."""
    owners: dict[bytes, str] = {}
    for name, member in members.items():
        for key in member.list_tls_public_keys():
            owner = owners.setdefault(key, name)
            if owner != name:
                yield create_warning(
                    str(directory / MEMBERS / name),  # the keys may be in any file
                    f"has the same private key as {owner}: stealing it from one member would"
                    " compromise both",
                    "set pki.layout to `separate` or `lab`, so that each member has its own keys",
                )


def _check_ca_keys(members: Mapping[str, MemberDocuments], directory: Path) -> Iterator[Problem]:
    """Check that no member has the private key of a CA."""
    owners = {key: name for name, member in members.items() for key in member.list_public_keys()}
    for name, member in members.items():
        for public_key in member.list_ca_public_keys():
            if public_key in owners:
                owner = owners[public_key]
                message = f"the CA's private key is included in the files of member {owner}"
                hint = "replace that CA: imagegen certs rotate-ca SPEC"
                yield make_error(directory / MEMBERS / name, message, hint)
