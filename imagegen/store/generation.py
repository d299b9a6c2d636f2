"""Read and write one generation of a store.

:mod:`imagegen.store.store` describes its files.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from imagegen.base.files import sync_directory, write_new_file
from imagegen.base.ownership import explain_access_errors
from imagegen.base.paths import exists, is_file, list_tree
from imagegen.base.problems import ImagegenError
from imagegen.base.strays import recognize_stray
from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.pki.model import (
    CLIENT_CA,
    DEFAULT_CLIENT,
    ONE_CA,
    PEER_CA,
    CertificateAuthority,
    Credential,
    MemberCredentials,
    Pki,
    Role,
    Rotation,
    find_members_common_name,
)
from imagegen.pki.pem import KEY_ENDING, name_certificate_file, name_key_file, parse_revoked_serials
from imagegen.store.record import ClusterRecord, NewerFormatError

RECORD = "cluster.json"
PASSWORDS = "passwords.json"
CRL = "client-crl.pem"
PEER_CRL = "peer-crl.pem"
#: A revoked test certificate and its key. A member that accepts it does not use the latest CRL.
PROBE = "client-crl-probe"
PEER_PROBE = "peer-crl-probe"
ROTATION = "rotation.json"
#: The CA that does not sign during a rotation, with its key.
ROTATION_CA = "rotation-ca"
MEMBERS = "members"
CLIENTS = "clients"


def name_member_pair(member: str, role: Role) -> str:
    """Return the base name of a member's certificate and key for one of the PKI's roles."""
    return f"{MEMBERS}/{member}/{role}"


def name_client_pair(client: str) -> str:
    """Return the base name of a client's certificate and key."""
    return f"{CLIENTS}/{client}"


def is_stray(path: Path) -> bool:
    """Tell whether a file is not part of a store: it is hidden, or another program has left it."""
    return path.name.startswith(".") or recognize_stray(path.name) is not None


def is_copy(path: Path) -> bool:
    """Tell whether a sync program or an editor has named a file. imagegen never uses such names."""
    if stray := recognize_stray(path.name):
        return stray.is_copy
    return bool(re.search(r"[ (~]|-[A-Z]|[-_]conflict-\d{8}", path.name))


def list_entries(folder: Path) -> list[Path]:
    """Return the files and directories in a folder of a store, without stray files and copies."""
    return sorted(path for path in folder.iterdir() if not (is_stray(path) or is_copy(path)))


def list_files(top: Path) -> list[Path]:
    """Return the files below a folder of a store, without stray files."""
    return [path for path in list_tree(top) if is_file(path) and not is_stray(path)]


def has_one_ca(folder: Path) -> bool:
    """Return whether the files of a store belong to a PKI with one CA."""
    return exists(folder / name_certificate_file(ONE_CA))


class WrongClusterError(ImagegenError):
    """A valid record belongs to another cluster than its directory."""


NOTHING_SAVED = "The saved data was not changed. Fix this error first"
explain_store_errors = partial(
    explain_access_errors, action="cannot use the store", hint=NOTHING_SAVED
)


def make_damage_error(path: Path, what: str) -> ImagegenError:
    """Return the error for an unusable file, with the ways to restore it."""
    hint = (
        "Roll back to an older generation: find one with `imagegen store history SPEC`, then run "
        "`imagegen store use N SPEC`. Or restore a backup with `imagegen store restore FILE`"
    )
    return ImagegenError(what, where=str(path), hint=hint)


def list_generation_files(record: ClusterRecord, pki: Pki) -> dict[str, str]:
    """Return the contents of every file in a generation, by its path."""
    files = {
        RECORD: record.to_json(),
        CRL: pki.crl_pem,
        PEER_CRL: pki.peer_crl_pem,
        TOKEN_KEY: pki.token_key,
    }
    authorities = list(pki.authorities)
    if pki.passwords:
        files[PASSWORDS] = json.dumps(dict(pki.passwords), indent=1) + "\n"
    if rotation := pki.rotation:
        files[ROTATION] = json.dumps({"ca": rotation.name, "step": rotation.step}) + "\n"
        authorities.append(replace(rotation.other, name=ROTATION_CA))
    for authority in authorities:
        files[name_certificate_file(authority.name)] = authority.certificate_pem
        files[name_key_file(authority.name)] = authority.key_pem
        files[_name_issuers_file(authority.name)] = authority.issuers_pem or None
    credentials = {name_client_pair(name): item for name, item in pki.client_credentials.items()}
    credentials |= {
        name_member_pair(name, role): member.get_credential(role)
        for name, member in pki.members.items()
        for role in pki.roles
    }
    if pki.probe:
        credentials[PROBE] = pki.probe
    if pki.peer_probe:
        credentials[PEER_PROBE] = pki.peer_probe
    for pair, credential in credentials.items():
        files[name_certificate_file(pair)] = credential.certificate_pem
        files[name_key_file(pair)] = credential.key_pem
    return {name: text for name, text in files.items() if text is not None}


def read_generation(directory: Path, cluster: str) -> tuple[ClusterRecord, Pki]:
    """Read the record and PKI in the directory of a generation.

    Raises:
        OSError: a file cannot be read.
    """
    record = read_record(directory / RECORD, cluster)
    one_ca = has_one_ca(directory)
    ca = _read_authority(directory, ONE_CA if one_ca else CLIENT_CA)
    roles = (Role.MEMBER,) if one_ca else (Role.SERVER, Role.PEER)
    members = {}
    for folder in list_entries(directory / MEMBERS):
        pairs = [_read_credential(directory, name_member_pair(folder.name, role)) for role in roles]
        members[folder.name] = MemberCredentials(server=pairs[0], peer=pairs[-1])
    # git and many archivers drop the folder if it is empty.
    client_files = list_entries(directory / CLIENTS) if exists(directory / CLIENTS) else []
    clients = {
        path.stem: _read_credential(directory, name_client_pair(path.stem))
        for path in client_files
        if path.suffix == ".pem" and not path.name.endswith(KEY_ENDING)
    }
    pki = Pki(
        ca=ca,
        peer_ca=ca if one_ca else _read_authority(directory, PEER_CA),
        members=members,
        peer_common_name=find_members_common_name(members, clients.values()) if one_ca else None,
        client=clients.pop(DEFAULT_CLIENT, None),
        clients=clients,
        crl_pem=read_crl(directory / CRL),
        peer_crl_pem=read_crl(directory / PEER_CRL),
        probe=_read_probe(directory, PROBE),
        peer_probe=_read_probe(directory, PEER_PROBE),
        rotation=_read_rotation(directory),
        token_key=_read_optional(directory / TOKEN_KEY),
        passwords=read_passwords(directory / PASSWORDS),
    )
    return record, pki


def read_record(path: Path, cluster: str) -> ClusterRecord:
    """Read a record, and check that it belongs to this cluster."""
    try:
        record = ClusterRecord.from_json(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        raise make_damage_error(path, "is missing") from None
    except NewerFormatError as error:
        hint = "Upgrade imagegen: this version could undo the changes of the newer one"
        raise ImagegenError(str(error), where=str(path), hint=hint, kind="newer-store") from None
    except (ValueError, RecursionError) as error:
        check_not_merged(path)
        raise make_damage_error(path, f"is unreadable: {error}") from None
    if record.cluster != cluster:
        message = f"belongs to cluster {record.cluster}, not to {cluster}"
        hint = (
            "Use the cluster's original name for the store directory and for `cluster` in the spec"
        )
        raise WrongClusterError(message, where=str(path), hint=hint)
    return record


def check_not_merged(path: Path) -> None:
    """Raise an error if git has left its conflict markers in a file."""
    if re.search(rb"(?m)^<{7} ", path.read_bytes()):
        raise ImagegenError(
            "has git's conflict markers: two copies of the store were changed separately",
            where=str(path),
            hint="Stores cannot be merged. Run `git merge --abort` or `git rebase --abort`, and"
            " keep both copies. Continue with the whole copy that has changed the members last",
            kind="merge-conflict",
        )


def _read_authority(base: Path, name: str) -> CertificateAuthority:
    return CertificateAuthority(
        name=name,
        certificate_pem=read_pem_text(base / name_certificate_file(name)),
        # Only signing needs the key. The operator may have supplied the CA or moved its key away.
        key_pem=_read_optional(base / name_key_file(name)),
        issuers_pem=_read_optional(base / _name_issuers_file(name)) or "",
    )


def _name_issuers_file(authority: str) -> str:
    return name_certificate_file(f"{authority}-issuers")


def read_crl(path: Path) -> str | None:
    """Read a CRL. Return None if the file does not exist."""
    text = _read_optional(path)
    try:
        parse_revoked_serials(text)
    except ValueError:
        # Do not treat a damaged CRL as empty: etcd would accept revoked certificates again.
        raise make_damage_error(path, "is not a CRL") from None
    return text


def read_passwords(path: Path) -> dict[str, str]:
    """Return the passwords in a generation's file, by user."""
    try:
        passwords = json.loads(read_pem_text(path)) if exists(path) else {}
    except ValueError:
        passwords = None
    if not isinstance(passwords, dict) or not all(isinstance(p, str) for p in passwords.values()):
        raise make_damage_error(path, "contains no valid passwords")
    return passwords


def _read_rotation(base: Path) -> Rotation | None:
    text = _read_optional(path := base / ROTATION)
    if text is None:
        return None
    try:
        document = json.loads(text)
        name, step = document["ca"], document["step"]
        if name not in (ONE_CA, CLIENT_CA, PEER_CA) or step not in (1, 2, 3):
            raise ValueError
    except ValueError, TypeError, KeyError:
        raise make_damage_error(path, "does not contain a valid CA rotation step") from None
    return Rotation(name=name, step=step, other=_read_authority(base, ROTATION_CA))


def _read_credential(base: Path, pair: str) -> Credential:
    return Credential(
        certificate_pem=read_pem_text(base / name_certificate_file(pair)),
        key_pem=read_pem_text(base / name_key_file(pair)),
    )


def _read_probe(base: Path, pair: str) -> Credential | None:
    return _read_credential(base, pair) if exists(base / name_key_file(pair)) else None


def _read_optional(path: Path) -> str | None:
    return read_pem_text(path) if exists(path) else None


def read_pem_text(path: Path) -> str:
    """Return the contents of a PEM file, which must exist."""
    try:
        return path.read_text(encoding="ascii")
    except FileNotFoundError:
        raise make_damage_error(path, "is missing") from None
    except UnicodeDecodeError:
        raise make_damage_error(path, "is not PEM") from None


def write_tree(top: Path, files: Mapping[str, str]) -> None:
    """Write private files into new private directories, and sync all of them to disk."""
    directories = {top, top / MEMBERS, top / CLIENTS} | {(top / name).parent for name in files}
    for directory in sorted(directories):
        directory.mkdir(mode=0o700)
    for name, text in files.items():
        write_new_file(top / name, text.encode("ascii"))
    for directory in sorted(directories, reverse=True):
        sync_directory(directory)
