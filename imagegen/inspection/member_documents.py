"""Checks of one member's user-data: its certificates, settings and IDs must be consistent."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from datetime import datetime
from functools import cached_property
from ipaddress import ip_address
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from imagegen.base.problems import Problem, create_note
from imagegen.base.timestamps import parse_timestamp
from imagegen.base.values import frozen
from imagegen.base.yaml import load_untrusted_mapping
from imagegen.builder.stale_seeds import DEADLINE_PASSED
from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.documents import guest, path_conflicts
from imagegen.documents.contents import check_named_files
from imagegen.documents.env_file import parse_env
from imagegen.etcd.ids import compute_cluster_id, compute_member_id, format_id
from imagegen.etcd.variable_combinations import check_settings
from imagegen.etcd.variables import list_named_files
from imagegen.etcd.versions import Version
from imagegen.media.encodings import get_file_text
from imagegen.pki.certificate_checks import check_credential
from imagegen.pki.model import Credential, Leaf, Role
from imagegen.pki.pem import (
    get_common_name,
    get_extension,
    parse_certificates,
    parse_private_key,
)
from imagegen.specification.distributions import MAY_BE
from imagegen.specification.families import RED_HAT
from imagegen.specification.secrets import Secrets
from imagegen.specification.setting_types import Address

#: The hint for output that was changed after the build.
FORCE = "run `imagegen build SPEC --force`"
#: The hint for faults whose cause is in the spec.
SPEC = "change the spec, then run `imagegen build SPEC --force`"

#: The etcd variables that member.json repeats, by its keys.
_VARIABLES = {
    "member": "ETCD_NAME",
    "data_dir": "ETCD_DATA_DIR",
    "initial_cluster_state": "ETCD_INITIAL_CLUSTER_STATE",
    "peer_url": "ETCD_INITIAL_ADVERTISE_PEER_URLS",
    "client_url": "ETCD_ADVERTISE_CLIENT_URLS",
}
#: The same for the keys of its section `tls`.
_TLS_VARIABLES = {
    "client_cert": "ETCD_CERT_FILE",
    "client_key": "ETCD_KEY_FILE",
    "client_ca": "ETCD_TRUSTED_CA_FILE",
    "peer_cert": "ETCD_PEER_CERT_FILE",
    "peer_key": "ETCD_PEER_KEY_FILE",
    "peer_ca": "ETCD_PEER_TRUSTED_CA_FILE",
}


@frozen
class MemberDocuments:
    """The parsed user-data of one member. Unreadable parts are empty, with a problem for each."""

    where: str
    files: Mapping[str, str] = field(repr=False)
    settings: Mapping[str, str]
    config: Mapping[str, Any]
    #: The complete cloud-config.
    document: Mapping[str, Any] = field(default_factory=dict, repr=False)
    #: Whether imagegen wrote this user-data without the first-boot program. ``config`` is then
    #: derived from etcd's settings.
    is_plain: bool = False
    #: Private keys that are not in user-data, by file name.
    keys: Mapping[str, str] = field(default_factory=dict, repr=False)
    read_problems: tuple[Problem, ...] = ()

    @classmethod
    def read(
        cls, where: str, user_data: bytes, keys: Mapping[str, str] | None = None
    ) -> MemberDocuments:
        """Parse user-data. ``keys`` has private keys from other files, by file name."""
        problems: list[Problem] = []
        document = parse_mapping(user_data)
        # inspect_documents reports entries that are not mappings.
        files = {
            str(file.get("path")): get_file_text(file)
            for file in select_mappings(document.get("write_files"))
        }
        config: Mapping[str, Any] = {}
        settings: Mapping[str, str] = {}
        try:
            config = json.loads(files.get(guest.CONFIG, "{}"))
        except ValueError, RecursionError:
            problems.append(make_error(where, f"{guest.CONFIG} is not valid JSON"))
        if config and not _is_firstboot_config(config):
            problems.append(make_error(where, f"{guest.CONFIG} is not a first-boot configuration"))
            config = {}
        try:
            settings = parse_env(files.get(guest.ETCD_DEFAULTS, ""))
        except ValueError:
            problems.append(make_error(where, f"{guest.ETCD_DEFAULTS} is unreadable"))
        dropin = files.get(guest.ETCD_DROPIN, guest.PROGRAM)
        is_plain = guest.CONFIG not in files and guest.PROGRAM not in dropin
        if is_plain and settings:
            config = _derive_config(settings)
        return cls(
            where=where,
            files=files,
            settings=settings,
            config=config,
            document=document,
            is_plain=is_plain,
            keys=keys or {},
            read_problems=tuple(problems),
        )

    @property
    def secrets(self) -> str:
        """Return how the member receives its private keys: a value of :class:`Secrets`."""
        return str(self.config["keys"].get("secrets")) if self.config else Secrets.EMBED

    def get_install_setting(self, key: str) -> str | None:
        """Return a setting from the ``install`` section of the first-boot configuration."""
        install = self.config.get("install")
        value = install.get(key) if isinstance(install, dict) else None
        return value if isinstance(value, str) else None

    def list_key_paths(self) -> set[str]:
        """Return the paths of the private keys on the member."""
        tokens = {path for _, path in list_named_files(self.settings) if path.endswith(TOKEN_KEY)}
        tls = self.config.get("tls", {})
        return tokens | {path for name, path in tls.items() if name.endswith("_key")}

    def find_key(self, path: str) -> str | None:
        """Return the private key for a path on the member, or None if the key is not available."""
        if self.secrets == Secrets.EMBED:
            return self.files.get(path)
        return self.keys.get(Path(path).name)

    def find_problems(self, now: datetime) -> Iterator[Problem]:
        """Yield everything that first boot or etcd would reject. Ignore other tools' documents."""
        yield from self.read_problems
        if self.config:
            yield from self._find_path_problems()
            yield from self._find_firstboot_problems()
            yield from self._find_bootstrap_problems()
            yield from self._find_settings_problems()
            yield from self._find_credential_problems(now)

    def check_deadline(self, now: datetime) -> Iterator[Problem]:
        """Yield a note if the seed is for a new cluster, but can no longer form one."""
        deadline = str(self.config.get("bootstrap_until"))
        with suppress(ValueError):  # plain seeds do not have a deadline
            if (
                self.config.get("initial_cluster_state") == "new"
                and parse_timestamp(deadline) < now
            ):
                yield create_note(
                    self.where,
                    f"the bootstrap deadline ({deadline}) has passed, so this seed cannot form a"
                    " new cluster",
                    "If the cluster is running, delete the seeds. Otherwise see `imagegen docs"
                    " getting-started start-over`",
                    kind=DEADLINE_PASSED,
                )

    @cached_property
    def _listed_paths(self) -> set[str]:
        """Return the paths that seed.sh would remove."""
        text = self.files.get(guest.SEED_SCRIPT, "")
        return set(re.findall(r"/[^\s\"']+", text)) - {"/etc/fstab"}

    def _is_own_file(self, path: str) -> bool:
        fixed = (guest.HOSTS, guest.ETCD_DEFAULTS, guest.ETCD_DROPIN, guest.PROGRAM, guest.CONFIG)
        return path in fixed or path in self._listed_paths

    def _find_path_problems(self) -> Iterator[Problem]:
        """Find paths that are used twice, and files that a mount would hide."""
        config = self.config
        disk, install = config.get("data_disk"), config.get("install")
        data, wal = (_get_path(config, name) for name in ("data_dir", "wal_dir"))
        written = list(path_conflicts.list_written_paths(self.document))
        # The operator may write a file twice, but must not replace one of imagegen's.
        others = {entry.path: entry for entry in written if not self._is_own_file(entry.path)}
        written = [entry for entry in written if entry.path not in others] + [*others.values()]
        paths = (
            *written,
            *path_conflicts.list_firstboot_paths(
                data_directory=data or "",
                wal_directory=wal,
                mount_point=_get_path(disk, "mount_point"),
                release=isinstance(install, dict) and bool(install.get("version")),
            ),
            *path_conflicts.list_system_paths(),
            *path_conflicts.list_mount_points(self.document),
        )
        for problem in path_conflicts.find_path_conflicts(paths):
            yield replace(problem, where=self.where, hint=SPEC)

    def _find_firstboot_problems(self) -> Iterator[Problem]:
        """Find faults that prevent first boot, or that let etcd start before it."""
        required_lines: dict[str, tuple[str, ...]] = {
            guest.PROGRAM: ("#!",),
            guest.INSTALL_SCRIPT: (),
            guest.START_SCRIPT: (),
            guest.FIRSTBOOT_UNIT: (f"ExecStart={guest.PROGRAM} run",),
            guest.ETCD_DROPIN: (
                f"ConditionPathExists={guest.GATE}",
                f"ExecCondition=+{guest.PROGRAM} start-check",
            ),
        }
        if "programs" in self.config:
            del required_lines[guest.PROGRAM]
            required_lines[guest.LOADER] = ("#!",)
            required_lines[guest.LOADER_DROPIN] = (f"ExecStart={guest.LOADER} ",)
        if self.is_plain:
            gate = self.config["tls"]["peer_key"]
            required_lines = {guest.ETCD_DROPIN: (f"ConditionPathExists={gate}",)}
        for path, lines in required_lines.items():
            text = self.files.get(path)
            if text is None:
                yield make_error(self.where, f"{path} is not in write_files")
                continue
            text = text.replace(RED_HAT.format_command(""), "")
            for line in lines:
                if not re.search(f"^{re.escape(line)}", text, re.MULTILINE):
                    yield make_error(self.where, f"{path} is missing the line {line}")
        unit = "etcd.service" if self.is_plain else guest.FIRSTBOOT_UNIT.rpartition("/")[2]
        commands = self.document.get("runcmd")
        if not isinstance(commands, list) or not any(_starts(item, unit) for item in commands):
            yield make_error(self.where, f"runcmd does not start {unit}")
        name = self.config["member"]
        if (hostname := self.document.get("hostname")) != name:
            shown = "not set" if hostname is None else repr(hostname)
            yield make_error(self.where, f"hostname is {shown}, but the member name is {name}")

    def _find_settings_problems(self) -> Iterator[Problem]:
        """Find settings that etcd rejects, or with which it accepts unauthenticated connections."""
        settings = self.settings
        for _, problem in check_settings(settings, self._list_possible_versions()):
            yield replace(problem, where=f"{self.where}: {problem.where}")
        for setting in ("ETCD_CLIENT_CERT_AUTH", "ETCD_PEER_CLIENT_CERT_AUTH"):
            if settings.get(setting) != "true":
                effect = "etcd would accept connections without a certificate"
                yield make_error(self.where, f"{setting} is not true: {effect}", SPEC)
        for setting in ("ETCD_LISTEN_CLIENT_URLS", "ETCD_LISTEN_PEER_URLS"):
            if any(not url.startswith("https:") for url in settings.get(setting, "").split(",")):
                yield make_error(self.where, f"{setting} has a URL without https", SPEC)
        separate_keys = self.list_key_paths() if self.secrets != Secrets.EMBED else ()
        files = {**dict.fromkeys(separate_keys, ""), **self.files}
        for problem in check_named_files(settings, files):
            yield replace(problem, where=f"{self.where}: {problem.where}", hint=SPEC)

    def _list_possible_versions(self) -> Sequence[Version]:
        """Return the etcd version to be installed, or all possible versions if it is unknown."""
        with suppress(ValueError):
            return [Version.parse(str(self.get_install_setting("version")))]
        return MAY_BE

    def _find_bootstrap_problems(self) -> Iterator[Problem]:
        """Find cluster settings that contradict each other or the first-boot configuration."""
        settings, config = self.settings, self.config
        initial = _parse_initial_cluster(settings)
        name = settings.get("ETCD_NAME", "")
        own_peer_url = initial.get(name)
        if own_peer_url is None:
            yield make_error(self.where, f"ETCD_NAME {name!r} is not in ETCD_INITIAL_CLUSTER", SPEC)
        elif own_peer_url != settings.get("ETCD_INITIAL_ADVERTISE_PEER_URLS"):
            message = "ETCD_INITIAL_ADVERTISE_PEER_URLS differs from ETCD_INITIAL_CLUSTER"
            yield make_error(self.where, message, SPEC)
        ids = _compute_ids(settings)
        if ids and ids["cluster_id"] != config.get("cluster_id"):
            message = (
                "the cluster ID derived from the token and peer URLs differs from the one that"
                " first boot expects"
            )
            yield make_error(self.where, message, SPEC)
        expected_settings = {name: config.get(key, "") for key, name in _VARIABLES.items()}
        expected_settings |= {name: config["tls"][key] for key, name in _TLS_VARIABLES.items()}
        for setting, expected in expected_settings.items():
            value = settings.get(setting, "")
            if own_peer_url is not None and value != expected:
                message = f"{setting} is {value!r}, but first boot expects {expected!r}"
                yield make_error(self.where, message, SPEC)

    def _find_credential_problems(self, now: datetime) -> Iterator[Problem]:
        tls = self.config["tls"]
        name = self.config["member"]
        # Server and peer may use the same credential: report its problems once.
        reported: set[Problem] = set()
        for prefix, role in (("client", Role.SERVER), ("peer", Role.PEER)):
            certificate, ca, key_path = (tls[f"{prefix}_{part}"] for part in ("cert", "ca", "key"))
            key = self.find_key(key_path)
            missing = [path for path in (certificate, ca) if path not in self.files]
            if key is None and self.secrets == Secrets.EMBED:
                missing.append(key_path)
            if missing:
                yield make_error(self.where, f"{missing[0]} is not in write_files")
                continue
            if self.secrets != Secrets.EMBED and key_path in self.files:
                yield make_error(self.where, f"{key_path} is in user-data")
            if key is None:
                continue  # without the key ISO, the key cannot be checked
            sans = frozenset[Address]()
            with suppress(ValueError):  # the URL may have a name instead of an address
                host = urlsplit(self.config[f"{prefix}_url"]).hostname or ""
                sans = frozenset({ip_address(host)})
            leaf = Leaf(owner=name, role=role, common_name="", days=0, required_sans=sans)
            credential = Credential(certificate_pem=self.files[certificate], key_pem=key)
            problems = check_credential(credential, leaf, ca_pem=self.files[ca], now=now)
            credential_problems = {
                replace(problem, where=f"{self.where}: {certificate}") for problem in problems
            }
            yield from sorted(credential_problems - reported, key=str)
            reported |= credential_problems
        allowed = self.settings.get("ETCD_PEER_CERT_ALLOWED_CN")
        for peer in _parse_certificates(self.files.get(tls["peer_cert"], ""))[:1]:
            if allowed and (common_name := get_common_name(peer)) != allowed:
                message = f"the common name is {common_name!r}, but peers accept only {allowed!r}"
                yield make_error(f"{self.where}: {tls['peer_cert']}", message)

    def list_serials(self) -> dict[str, str]:
        """Return the serial numbers of the member's certificates in hexadecimal, by path."""
        tls = self.config.get("tls", {})
        return {
            tls[part]: f"{certificate.serial_number:x}"
            for part in ("client_cert", "peer_cert")
            for certificate in _parse_certificates(self.files.get(tls.get(part), ""))[:1]
        }

    def list_cas(self, part: str) -> frozenset[x509.Certificate]:
        """Return the CAs in the member's ``client_ca`` or ``peer_ca``."""
        path = self.config.get("tls", {}).get(part)
        return frozenset(_parse_certificates(self.files.get(path, "")))

    def list_public_keys(self) -> Iterator[bytes]:
        """Yield the public key of each private key in the member's files."""
        return _derive_public_keys({*self.files.values(), *self.keys.values()})

    def list_tls_public_keys(self) -> Iterator[bytes]:
        """Yield the public keys with which etcd serves its ports."""
        tls = self.config.get("tls", {})
        paths = (path for name, path in tls.items() if name.endswith("_key"))
        return _derive_public_keys({self.find_key(path) or "" for path in paths})

    def list_ca_public_keys(self) -> Iterator[bytes]:
        """Yield the public keys of all CA certificates in user-data."""
        for text in set(self.files.values()):
            for certificate in _parse_certificates(text):
                constraints = get_extension(certificate, x509.BasicConstraints)
                if constraints and constraints.ca:
                    yield _encode_key(certificate.public_key())


def _derive_public_keys(texts: Iterable[str]) -> Iterator[bytes]:
    for text in texts:
        if "PRIVATE KEY-----" in text:
            with suppress(ValueError):  # check_credential reports a damaged file
                yield _encode_key(parse_private_key(text).public_key())


def _parse_certificates(text: str) -> tuple[x509.Certificate, ...]:
    """Parse certificates. Skip a damaged file, because check_credential reports it."""
    try:
        return parse_certificates(text)
    except ValueError:
        return ()


def _encode_key(key: Any) -> bytes:
    encoded: bytes = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return encoded


def parse_mapping(data: bytes) -> Mapping[str, Any]:
    """Parse a YAML mapping. Ignore other data, which `inspect_documents` reports."""
    try:
        return load_untrusted_mapping(data)
    except yaml.YAMLError, ValueError:
        return {}


def select_mappings(value: object) -> list[dict[Any, Any]]:
    """Return the mappings in a list, and an empty list for any other value."""
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []


def _get_path(value: object, name: str) -> str | None:
    """Return the value of a mapping's key if it is an absolute path."""
    path = value.get(name) if isinstance(value, dict) else None
    return path if isinstance(path, str) and path.startswith("/") else None


def _is_firstboot_config(config: object) -> bool:
    """Tell whether member.json has all keys that these checks need."""
    if not isinstance(config, dict) or not isinstance(config.get("tls"), dict):
        return False
    texts = [config.get(key) for key in ("member", "client_url", "peer_url")]
    texts += map(config["tls"].get, _TLS_VARIABLES)
    return isinstance(config.get("keys"), dict) and all(isinstance(text, str) for text in texts)


def _parse_initial_cluster(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the initial members' peer URLs by name."""
    entries = settings.get("ETCD_INITIAL_CLUSTER", "").split(",")
    return dict(entry.partition("=")[::2] for entry in entries)


def _compute_ids(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the IDs that etcd computes from its settings, unless it joins a running cluster."""
    if settings.get("ETCD_INITIAL_CLUSTER_STATE") == "existing":
        return {}
    token, name = settings.get("ETCD_INITIAL_CLUSTER_TOKEN", ""), settings.get("ETCD_NAME")
    urls = _parse_initial_cluster(settings)
    ids = {member: compute_member_id([url], token) for member, url in urls.items()}
    own_id = {"member_id": format_id(ids[name])} if name in ids else {}
    return own_id | {"cluster_id": format_id(compute_cluster_id([*ids.values()]))}


def _starts(command: object, unit: str) -> bool:
    """Tell whether an entry of `runcmd`, which is a script or a list of words, starts a unit."""
    if isinstance(command, list):
        command = " ".join(map(str, command))
    pattern = rf"^systemctl (re)?start --no-block {re.escape(unit)}$"
    return bool(re.search(pattern, str(command), re.MULTILINE))


def _derive_config(settings: Mapping[str, str]) -> dict[str, Any]:
    """Return the parts of member.json that follow from etcd's settings."""
    return {
        **{key: settings.get(name, "") for key, name in _VARIABLES.items()},
        "wal_dir": settings.get("ETCD_WAL_DIR"),
        "keys": {"secrets": Secrets.EMBED},
        "tls": {key: settings.get(name, "") for key, name in _TLS_VARIABLES.items()},
        **_compute_ids(settings),
    }


def make_error(where: object, what: str, hint: str = FORCE) -> Problem:
    """Create an error; ``where`` is a path or a description of the place."""
    return Problem(where=str(where), what=what, hint=hint)
