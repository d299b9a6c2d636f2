"""Check etcd's settings against the etcd version of the members."""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address
from pathlib import PurePosixPath

from imagegen.base.problems import Severity
from imagegen.etcd.advisories import SAFE_AUTHENTICATION, SAFE_AUTHENTICATION_HINT
from imagegen.etcd.variable_checks import check_setting, is_loopback, split_urls
from imagegen.etcd.variable_combinations import check_cipher_suites, check_combination
from imagegen.etcd.variables import LISTENING, SETTINGS
from imagegen.etcd.versions import Version, is_corrupting
from imagegen.specification.distributions import DISTRIBUTIONS, MAY_BE, TOO_OLD, TOO_OLD_FOR_ANY
from imagegen.specification.model import (
    BackupSpec,
    Client,
    DataDisk,
    EtcdSpec,
    Install,
    PkiSpec,
    SettingSource,
)
from imagegen.specification.partial_spec import (
    PartialSpec,
    SettingProblem,
    create_seed_error,
    create_warning,
)
from imagegen.specification.yaml_nodes import format_path

#: Device names that exist only after a disk is formatted, partitioned or divided into volumes. A
#: blank multipath disk also has a name in /dev/mapper.
_NOT_ON_BLANK_DISK = re.compile(
    r"/dev/(disk/(by-(label|uuid|partlabel|partuuid)/.*|.*-part\d+)|"
    r"(?!disk/|mapper/mpath|oracleoci/oraclevd[a-z]+$).*/.*"
    r"|x?[hsv]d[a-z]+\d+|(nvme\d+n|mmcblk)\d+p\d+)"
)
#: Directories that are emptied at every reboot.
_EMPTIED = ("/dev", "/run", "/tmp", "/var/run")  # noqa: S108 - named, and no file is made there
#: Directories that only root can enter, or a group that does not include user etcd.
_INACCESSIBLE = ("/root", "/etc/ssl/private")


def check_distribution_support(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the distribution can run first boot, and that its etcd package is supported."""
    distribution = spec.get(str, "distribution") or ""
    install = spec.get(Install, "install")
    if distribution in TOO_OLD_FOR_ANY:
        message = f"{distribution} is too old: members need at least Debian 12 or Ubuntu 22.04"
        yield SettingProblem(("distribution",), message, f"use one of: {', '.join(DISTRIBUTIONS)}")
    elif distribution in TOO_OLD and install and install.mode == "package":
        yield SettingProblem(
            ("distribution",),
            f"{distribution} ships etcd {TOO_OLD[distribution]}, older than 3.4",
            f"install an upstream release with `install: {{mode: release, ...}}`, or use one of: "
            f"{', '.join(DISTRIBUTIONS)}",
        )


def check_pinned_etcd(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that etcd-server is pinned to a valid version that does not corrupt data."""
    for path, package in spec.iterate(str, "install", "packages", int):
        name, _, pinned = package.partition("=")
        if name != "etcd-server" or not pinned:
            continue
        try:
            if is_corrupting(Version.parse(pinned)):
                message = f"etcd {pinned} corrupts data under load"
                yield SettingProblem(path, message, "use 3.5.3 or newer (etcd-io/etcd#13766)")
        except ValueError:
            message = "pins etcd to an invalid version"
            yield SettingProblem(path, message, "use a version, such as etcd-server=3.5.16-4")


def check_each_setting(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check each etcd setting by itself, for the etcd version of the members."""
    version = _get_etcd_version(spec)
    # If the version is unknown, report only settings that are wrong in every possible version.
    versions = [version] if version else MAY_BE
    section = spec.get(EtcdSpec, "etcd") or EtcdSpec()
    settings = [
        (path, str(path[-1]), value)
        for path, value in spec.iterate(str, "etcd", "settings", str)
        if str(path[-1]).startswith("ETCD_")  # any other key was reported, with a better hint
    ]
    settings += [
        (source.path, name, source.value)
        for name, source in section.explicit_settings()
        if source.path[1] != "settings"
    ]
    values = {name: value for _, name, value in settings}
    for path, name, value in settings:
        problems = [check_setting(name, value, version, values) for version in versions]
        if all(problems):
            yield from (SettingProblem(path, *problem) for problem in problems[-1])


def check_authentication(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that etcd's authentication is safe in this version, and that backups still work."""
    if not spec.get(bool, "authentication"):
        return
    version, explicit = _get_etcd_version(spec), spec.get(Version, "etcd", "version")
    # "3.6" is parsed as 3.6.0, and can mean any of its releases.
    is_vague = explicit and not explicit.patch and explicit.minor >= 5
    is_known = explicit or spec.get(str, "install", "mode") != "preinstalled"
    if version and is_known and not (is_vague or SAFE_AUTHENTICATION.includes(version)):
        yield create_seed_error(
            ("authentication",),
            f"etcd {version} has known authentication bypasses",
            f"{SAFE_AUTHENTICATION_HINT}. Distributions ship older versions, so install an"
            " upstream release instead; see `imagegen docs install-etcd use-a-release`",
        )
    section = spec.get(BackupSpec, "backup")
    clients = [client for _, client in spec.iterate(Client, "clients", int)]
    if section and not any(client.name == section.client and client.is_root for client in clients):
        name = section.client or "backup"
        message = "when `authentication` is enabled, backups need a client with the root role"
        hint = (
            f"set `client: {name}`, and add `{{name: {name}, access: root}}` to `clients`. If the"
            " cluster is running, build, and then run `imagegen auth apply SPEC --ssh`"
        )
        yield SettingProblem(("backup", "client"), message, hint)


def check_token_lifetime(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about a lifetime for simple tokens if the members issue JWTs."""
    sources = dict((spec.get(EtcdSpec, "etcd") or EtcdSpec()).explicit_settings())
    has_jwt = bool(spec.get(bool, "authentication"))
    if token := sources.get("ETCD_AUTH_TOKEN"):
        has_jwt = token.value.startswith("jwt")
    if has_jwt and (lifetime := sources.get("ETCD_AUTH_TOKEN_TTL")):
        hint = (
            "remove it. Instead copy ETCD_AUTH_TOKEN from a member's /etc/default/etcd to"
            " `etcd.settings`, and change its `ttl`, such as to `ttl=10m`"
        )
        yield create_warning(lifetime.path, "has no effect, because etcd's tokens are JWTs", hint)


def check_limited_clients(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that a client with limited permissions does not also get the role root."""
    if not spec.get(bool, "authentication"):
        return
    clients = list(spec.iterate(Client, "clients", int))
    # imagegen's own certificate has the common name `client`.
    root_users = {"root", "client", *(client.user for _, client in clients if client.is_root)}
    for path, client in clients:
        if not client.all_grants or client.user not in root_users:
            continue
        cause, hint = (
            f"it maps to the etcd user {client.user}, which has the root role",
            "give it another `common_name`",
        )
        if replace(client, name="", common_name=None).is_root:
            setting = "access: root" if client.access else f"for: {client.for_}"
            cause, hint = f"`{setting}` gives it the root role", f"remove `{setting}`"
        yield create_seed_error(
            path,
            "this client would have full access regardless of its listed permissions, because"
            f" {cause}",
            f"{hint}. Or, if the client does need full access, use `access: root` and remove its"
            " other permissions",
        )


def check_privileged_ports(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about ports that etcd cannot use because it does not run as root."""
    for path in (("client_port",), ("peer_port",), ("metrics", "port")):
        port = spec.get(int, "etcd", *path)
        if port and port < 1024:
            message = f"by default, only root can listen on port {port}; etcd would exit"
            yield create_warning(("etcd", *path), message, "use port 1024 or higher")


def check_listen_urls(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that every member can listen on the given URLs, and that metrics are not exposed."""
    section = spec.get(EtcdSpec, "etcd") or EtcdSpec()
    several = spec.count("members", int) > 1
    for name, source in section.explicit_settings():
        metrics = name == "ETCD_LISTEN_METRICS_URLS"
        if name not in SETTINGS or SETTINGS[name].kind not in LISTENING:
            continue
        if metrics and section.metrics:
            message = "etcd.metrics already defines this endpoint"
            yield SettingProblem(source.path, message, "remove one of them")
            continue
        for scheme, host, port in split_urls(source.value):
            if is_loopback(host) is not False:
                continue
            tls = str(scheme == "https").lower()
            suggestion = f"write `metrics: {{at: member, port: {port}, tls: {tls}}}`"
            if several and not ip_address(host).is_unspecified:
                message = (
                    f"{host} is a single machine's address, but every member would try to listen"
                    " on it"
                )
                hint = suggestion if metrics else "use 0.0.0.0 or [::]"
                yield SettingProblem(source.path, message, hint)
            elif metrics and scheme == "http":
                message = f"{source.value} exposes metrics without authentication"
                yield SettingProblem(source.path, message, f"if this is intended, {suggestion}")


def check_client_certificates(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that etcd would accept the client certificates."""
    section, pki = spec.get(EtcdSpec, "etcd"), spec.get(PkiSpec, "pki")
    if section is None or pki is None:
        return
    sources, imports = dict(section.explicit_settings()), pki.imports
    allowed_hostname = sources.get("ETCD_CLIENT_CERT_ALLOWED_HOSTNAME")
    if allowed_hostname and not (imports and imports.client):
        yield SettingProblem(
            allowed_hostname.path,
            "imagegen's client certificates do not contain host names, so etcd would reject all "
            "of them",
            "remove this setting and use etcd users that match clients[].common_name, or supply "
            "client certificates with host names in pki.imports",
        )
    # Imported keys are checked when their files are read.
    if imports is None or not (imports.members or imports.shared):
        variables = {name: source.value for name, source in sources.items()}
        if problem := check_cipher_suites(variables, pki.algorithm):
            yield SettingProblem(sources["ETCD_CIPHER_SUITES"].path, *problem)


def _get_etcd_version(spec: PartialSpec) -> Version | None:
    """Return the members' etcd version, or None if the settings that determine it are invalid."""
    if any(check_distribution_support(spec)):
        return None
    if version := spec.get(Version, "etcd", "version"):
        return version
    install, settings = spec.get(Install, "install"), (("etcd", "version"), ("distribution",))
    is_valid = all(path not in spec.places or spec.has_value(*path) for path in settings)
    if install and is_valid:
        with suppress(ValueError):  # check_pinned_etcd reports an invalid version
            return install.etcd_version(spec.get(str, "distribution"))
    return None


def check_conflicting_settings(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about etcd variables that are set to two different values. The last one is used."""
    section = spec.get(EtcdSpec, "etcd") or EtcdSpec()
    values: dict[str, SettingSource] = {}
    for name, source in section.explicit_settings():
        first = values.setdefault(name, source)
        if first.value != source.value:
            yield create_warning(
                source.path,
                f"is {source.value}, which overrides the value {first.value} set by "
                f"{format_path(first.path)} on line {spec.get_line(first.path)}",
                "remove one of them",
            )


def check_settings_together(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that etcd's settings do not conflict with each other."""
    section = spec.get(EtcdSpec, "etcd") or EtcdSpec()
    if section.client_port == section.peer_port:
        message = "is the same as etcd.client_port"
        yield SettingProblem(("etcd", "peer_port"), message, "use two different ports")
    version, sources = _get_etcd_version(spec), dict(section.explicit_settings())
    for names, problem in check_combination(section.explicit_variables, version) if version else ():
        path = next((sources[name].path for name in names if name in sources), ("etcd",))
        what, hint = problem.what, problem.hint
        yield SettingProblem(path, what, hint, problem.severity, is_uncertain=problem.is_uncertain)


def check_directories(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that user etcd can enter its directories, and that they survive a reboot."""
    disk = spec.get(str, "data_disk", "mount_point")
    for path in (
        ("pki", "directory"),
        ("etcd", "data_directory"),
        ("etcd", "wal_directory"),
        ("data_disk", "mount_point"),
    ):
        directory = PurePosixPath(spec.get(str, *path) or "/")
        ancestors = {str(directory), *map(str, directory.parents)}
        hint = f"use a directory such as /{'etc' if path[0] == 'pki' else 'var/lib'}/etcd"
        if disk not in ancestors and (emptied := ancestors.intersection(_EMPTIED)):
            yield create_warning(path, f"{min(emptied)} is emptied at every reboot", hint)
        elif inaccessible := ancestors.intersection(_INACCESSIBLE):
            message = (
                f"{min(inaccessible)} is not accessible to the etcd user, unless your image grants"
                " access"
            )
            yield create_warning(path, message, hint)
        elif directory.parent.parent.is_relative_to("/home"):
            message = "is in a home directory, which the etcd user usually cannot enter"
            yield create_warning(path, message, hint)


def check_data_directory_on_disk(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the data directory is on the data disk."""
    disk = spec.get(DataDisk, "data_disk")
    directory = spec.get(str, "etcd", "data_directory")
    if disk and directory and not directory.startswith(f"{disk.mount_point}/"):
        yield SettingProblem(
            ("etcd", "data_directory"),
            f"{directory} is not under {disk.mount_point}, the mount point of the data disk",
            f"use a subdirectory such as {disk.mount_point}/data; the mount point itself contains"
            " lost+found",
        )


def check_device_name(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the name of the data disk exists before first boot formats the disk.

    This is only a warning, because the operator may have formatted or partitioned the disk.
    """
    device = spec.get(str, "data_disk", "device")
    if device and _NOT_ON_BLANK_DISK.fullmatch(device):
        yield create_warning(
            ("data_disk", "device"),
            f"{device} does not exist while the disk is blank: first boot would wait for this"
            " device instead of formatting the disk",
            "use the name of the whole disk, such as /dev/vdb, /dev/disk/by-id/... or "
            "/dev/disk/by-path/...",
        )


def check_wal_directory(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that etcd can create its WAL directory.

    etcd creates it under a temporary name and then renames it, so it also needs write permission
    in the parent directory.
    """
    section, disk = spec.get(EtcdSpec, "etcd") or EtcdSpec(), spec.get(DataDisk, "data_disk")
    if section.wal_directory is None or not spec.has_value("data_disk"):
        return
    wal, data = PurePosixPath(section.wal_directory), section.get_data_directory(disk)
    path, hint = ("etcd", "wal_directory"), f"use {data}/wal"
    member = PurePosixPath(data, "member")
    # First boot gives these directories to user etcd. Any directories between them belong to root.
    etcd_directories = (data, disk.mount_point) if disk else (data,)
    mounts = [entry for _, entry in spec.iterate(list, "extra_user_data", "mounts", int)]
    if str(wal) in [point for mount in mounts for point in mount[1:2]]:
        message = (
            "cannot be a mount point: etcd creates its WAL directory by renaming a temporary one"
        )
        yield SettingProblem(
            path,
            message,
            f"mount the disk on {data}, or use a `data_disk` for both the data and the WAL",
        )
    elif member in (wal, *wal.parents):
        yield SettingProblem(path, f"{member} is reserved for etcd's other data", hint)
    elif str(wal.parent) not in etcd_directories or str(wal) == data:
        # In a custom image, user etcd may already own that directory.
        is_sure = spec.get(str, "install", "mode") != "preinstalled"
        yield SettingProblem(
            path,
            f"etcd creates its WAL directory in {wal.parent}, but the etcd user cannot write there",
            hint,
            Severity.ERROR if is_sure else Severity.WARNING,
        )


def check_log_outputs(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that etcd can create its log files."""
    section, disk = spec.get(EtcdSpec, "etcd") or EtcdSpec(), spec.get(DataDisk, "data_disk")
    outputs = dict(section.explicit_settings()).get("ETCD_LOG_OUTPUTS")
    if outputs is None or not spec.has_value("data_disk"):
        return
    data = section.get_data_directory(disk)
    for output in outputs.value.split(","):
        if output.startswith("/") and not output.startswith((f"{data}/", "/dev/")):
            yield create_warning(
                outputs.path,
                f"{output} might not be writable by the etcd user, which would make etcd exit",
                f"use stderr, which goes to the journal, or a file in {data}; otherwise make "
                f"{output} writable in your image or with extra_user_data. The unit of a release"
                " also needs a drop-in, such as `LogsDirectory=etcd` for /var/log/etcd",
            )
