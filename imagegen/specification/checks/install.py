"""Check where the members get etcd from."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from imagegen.base.problems import Severity
from imagegen.etcd.variable_checks import is_loopback
from imagegen.etcd.versions import Version
from imagegen.specification.distributions import DISTRIBUTIONS, STRICT_APT
from imagegen.specification.first_boot import GUARDED_HINT, NEEDS_PROGRAM, FirstBoot
from imagegen.specification.model import (
    Apt,
    AptSource,
    BundledFile,
    Install,
    MemberSpec,
    NetworkSpec,
    Ntp,
    Release,
)
from imagegen.specification.nics import list_nics, may_have_name_servers
from imagegen.specification.openpgp import is_outdated
from imagegen.specification.partial_spec import PartialSpec, SettingProblem, create_warning
from imagegen.specification.yaml_nodes import Path, format_path

#: Settings that have no effect in an install mode, with a hint.
NOT_IN_MODE: Mapping[str, tuple[tuple[str, ...], str]] = {
    "package": (("release", "bundle"), "remove it: `mode: package` installs only from APT sources"),
    "release": (
        ("packages", "hold", "bundle"),
        "remove it: `mode: release` downloads etcd itself. List other packages in `extra_packages`",
    ),
    "bundle": (
        ("packages", "extra_packages", "apt", "release"),
        "remove it: `mode: bundle` does not download anything. List package files in `bundle`",
    ),
    "preinstalled": (
        ("packages", "hold", "extra_packages", "release", "bundle"),
        "remove it, and put the software in the image: first boot does not install anything in"
        " this mode",
    ),
}


def check_install_mode(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the install mode has all settings that it needs, and no others."""
    mode = spec.get(str, "install", "mode")
    names, hint = NOT_IN_MODE[mode] if mode else ((), "")
    for name in names:
        default = getattr(Install(), name)
        if spec.get(object, "install", name) not in (None, default):
            is_mode = name in ("release", "bundle")
            remedy = f"write `mode: {name}`, or remove this setting" if is_mode else hint
            yield SettingProblem(("install", name), f"has no effect in {mode} mode", remedy)
    install = spec.get(Install, "install")
    if install is None:
        return
    if install.mode in ("release", "bundle") and not getattr(install, install.mode):
        yield SettingProblem(
            ("install",),
            f"mode {install.mode} requires `{install.mode}`",
            "download and verify the etcd release archive or the packages. Then run "
            "`imagegen pin FILE...`, and add its output to the spec",
        )
    yield from _check_bundle(install.bundled_files)


def check_plain_settings(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Report each setting that `first_boot: plain` does not support."""
    if spec.get(str, "first_boot") != FirstBoot.PLAIN:
        return
    for setting, purpose in NEEDS_PROGRAM.items():
        name, _, value = setting.partition(": ")
        path = tuple(name.split("."))
        if path in spec.places and value in ("", spec.get(str, *path)):
            message = f"needs the first-boot program, which {purpose}"
            yield SettingProblem(path, message, f"{GUARDED_HINT}, or remove this setting")


def check_versions_agree(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that settings for etcd's version match the version that the members get.

    If only the distribution determines it, they are warnings: the image may contain another etcd.
    """
    install, distribution = spec.get(Install, "install"), spec.get(str, "distribution") or ""
    if install is None:
        return
    is_shipped = install.mode == "package" and not install.has_own_sources
    shipped = DISTRIBUTIONS.get(distribution, "") if is_shipped else ""
    pinned = install.release_version or install.pinned_etcd_version
    try:
        available = Version.parse(pinned or shipped)
    except ValueError:
        return  # check_pinned_etcd reports an invalid version
    source = f"{distribution} has etcd {shipped}"
    hint = (
        "use a version that `apt-cache madison etcd-server` lists on a member, add an APT source "
        "for your version to install.apt, or use `install: {mode: release, ...}`"
    )
    if pinned and shipped and not pinned.startswith(f"{Version.parse(shipped).branch}."):
        message = f"{source}, not {pinned}, so first boot would keep retrying the installation"
        yield create_warning(("install", "packages"), message, hint)
    severity = Severity.WARNING
    if pinned:
        source, severity = f"`install` already determines etcd {pinned}", Severity.ERROR
        hint = "remove this setting, or change `install`"
    version = spec.get(Version, "etcd", "version")
    # "3.5" is parsed as 3.5.0. Distributions update etcd within its branch.
    is_same = version in (available, available._replace(patch=0))
    if version and not is_same and (pinned or version.branch != available.branch):
        yield SettingProblem(("etcd", "version"), f"{source}, not {version}", hint, severity)
    if install.minimum_version and available < install.minimum_version:
        message = f"{source}; first boot would stop"
        yield SettingProblem(("install", "minimum_version"), message, hint, severity)


def check_package_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that etcd is among the packages. Distributions have renamed the package etcd."""
    install = spec.get(Install, "install")
    if install is None:
        return
    names = {package.partition("=")[0] for package in install.apt_packages}
    if install.mode == "package" and names == {"etcd-client"}:
        message = "etcd-client does not contain the etcd server"
        yield create_warning(("install", "packages"), message, "add etcd-server")
    if spec.has_value("extra_user_data", "apt"):
        return
    if install.has_own_sources:
        return  # the mirror or source may have the package
    for path, package in spec.iterate(str, "install", str, int):
        if package.partition("=")[0] == "etcd":
            yield create_warning(
                path,
                "distributions no longer have a package named etcd; first boot would keep trying"
                " to install it",
                "use etcd-server (plus etcd-client for etcdctl), or set install.apt to use a"
                " source that provides the package named etcd",
            )


def check_time_client(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the NTP client in the packages is one that cloud-init can configure."""
    if spec.get(Ntp, "ntp") is None:
        return
    for path, package in spec.iterate(str, "install", str, int):
        name = package.partition("=")[0]
        if name in ("ntp", "ntpsec", "openntpd"):
            yield create_warning(
                path,
                f"{name} replaces the image's NTP client, and cloud-init cannot apply the `ntp` "
                f"settings to {name}",
                f"install chrony instead, or remove the `ntp` section and configure {name} with "
                "extra_user_data.write_files",
            )


def check_pins(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that no package is pinned to two versions."""
    pins: dict[str, tuple[Path, str]] = {}
    for path, package in spec.iterate(str, "install", str, int):
        name, _, pinned = package.partition("=")
        first, version = pins.setdefault(name, (path, pinned))
        if pinned != version:
            place = f"{format_path(first)} on line {spec.get_line(first)}"
            message = f"{package} conflicts with {place}"
            yield SettingProblem(path, message, "list each package once")


def check_source_components(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that apt can read each source: it has components, or its suite is a path."""
    for path, source in spec.iterate(AptSource, "install", "apt", "sources", int):
        is_path = source.suite.endswith("/")
        if is_path and source.components:
            message = "cannot be used if `suite` is a path; apt would reject its entire source list"
            yield SettingProblem((*path, "components"), message, "remove it")
        elif not is_path and not source.components:
            message = "requires `components`; without them, apt would reject its entire source list"
            hint = "write `components: [main]`, or end the suite with / if it is a path"
            yield SettingProblem(path, message, hint)


def check_source_keys(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about keys that the members' apt no longer accepts."""
    distribution = spec.get(str, "distribution")
    if distribution not in STRICT_APT:
        return
    for path, key in spec.iterate(str, "install", "apt", "sources", int, "key"):
        if is_outdated(key):
            yield create_warning(
                path,
                "apt in Debian 13 and newer rejects this key: it uses DSA, RSA with fewer than"
                " 2048 bits, or SHA-1",
                "ask the repository's maintainer for a newer key",
            )


def check_mirrors(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that both mirrors are set, because cloud-init cannot use one without the other."""
    apt = spec.get(Apt, "install", "apt")
    if apt is None or bool(apt.mirror) == bool(apt.security_mirror):
        return
    path: Path = ("install", "apt")
    if apt.security_mirror:
        message = "has no effect without `mirror`"
        hint = "also set `mirror`; Debian's own is http://deb.debian.org/debian"
        yield create_warning((*path, "security_mirror"), message, hint)
    elif (spec.get(str, "distribution") or "").startswith("debian"):
        yield create_warning(
            (*path, "mirror"),
            "cloud-init also looks for security updates on this mirror, but regular Debian "
            "mirrors do not carry them",
            "add security_mirror: http://deb.debian.org/debian-security, or a mirror of it",
        )


def check_release_download(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that members of each architecture can download the release."""
    release = spec.get(Release, "install", "release")
    if release is None or spec.get(str, "install", "mode") != "release":
        return
    path: Path = ("install", "release")
    if not release.sha256:
        message = "does not contain an architecture"
        yield SettingProblem((*path, "sha256"), message, "add a digest for amd64, arm64 or both")
    names = set(re.findall(r"\{(.*?)\}", release.url))
    for name in sorted(names - {"version", "architecture"}):
        message = f"{{{name}}} is not a known placeholder"
        yield SettingProblem((*path, "url"), message, "use {version} and {architecture}")
    if "@" in release.url.split("/")[2]:
        hint = "serve the archive without authentication: the URL appears on every member's console"
        yield SettingProblem((*path, "url"), "contains a user name or a password", hint)
    if len(release.sha256) > 1 and "architecture" not in names:
        message = "is the same for both architectures, but each needs its own archive"
        yield SettingProblem((*path, "url"), message, "use {architecture} in the URL")
    yield from _check_arm_support(release.version, release.sha256, (*path, "sha256"))


def _check_arm_support(
    version: str, architectures: Iterable[str], path: Path
) -> Iterator[SettingProblem]:
    if "arm64" in architectures and Version.parse(version).minor < 5:
        message = f"the upstream release of etcd {version} does not start on arm64"
        yield SettingProblem(path, message, "use 3.5 or newer for arm64")


def check_name_servers(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that members have a DNS server if first boot must resolve a name to install etcd."""
    network, install = spec.get(NetworkSpec, "network"), spec.get(Install, "install")
    # An operator who configures apt or the resolver may not need a DNS server.
    extra = spec.get(object, "extra_user_data")
    if not install or spec.has_value("extra_user_data", "apt") or "resolv" in str(extra):
        return
    shapes = (("members", int, "name"), ("members", int, "dns_names", int))
    local_names = {name for shape in shapes for _, name in spec.iterate(str, *shape)}
    local_names |= {name for _, name in spec.iterate(str, "hosts", int, "names", int)}
    host = _find_host_to_resolve(install, local_names)
    if not host:
        return
    for path, member in spec.iterate(MemberSpec, "members", int):
        if member.network_config:
            path, setting = (*path, "network_config"), "`nameservers` in `network_config`"
            has_dns = may_have_name_servers(member.network_config)
        else:
            path, setting = ("network",), "`network.dns`"
            is_automatic = any(nic.dhcp or nic.accept_ra for nic in list_nics(network, member))
            has_dns = bool(network and network.dns) or is_automatic
        if not has_dns:
            yield create_warning(
                path,
                "does not set a DNS server, so first boot would wait indefinitely: it must"
                f" resolve {host} to install etcd",
                f"set {setting}; or download etcd from an IP address or a host listed in "
                "`hosts`; or put etcd on the seed (install.mode: bundle)",
            )


def _find_host_to_resolve(install: Install, local_names: Iterable[str]) -> str:
    """Return a host that first boot must resolve to install etcd, or an empty string."""
    apt, release = install.apt or Apt(), install.release
    download = [release.proxy or release.url] if install.mode == "release" and release else []
    sources = [apt.proxy] if apt.proxy else [apt.mirror, *(source.uri for source in apt.sources)]
    for urls in (download, sources if install.apt_packages else []):
        names = [
            urlsplit(url).hostname or "" if url else "the image's package mirror" for url in urls
        ]
        # With several sources, one that works may be enough.
        has_address = any(is_loopback(name) is not None or name in local_names for name in names)
        if names and not has_address:
            return names[0]
    return ""


def _check_bundle(files: Sequence[BundledFile]) -> Iterator[SettingProblem]:
    """Check that a bundle contains either one release or packages with etcd."""
    path: Path = ("install", "bundle")
    names = [file.name for file in files]
    for index, name in enumerate(names):
        if name in names[:index]:
            yield SettingProblem((*path, index), f"{name} is listed twice", "remove one of them")
    releases = {file.release for file in files}
    if len(releases) > 1:
        message = (
            "cannot mix packages with release archives, or archives of different etcd releases"
        )
        yield SettingProblem(path, message, f"choose between {', '.join(sorted(names))}")
    elif releases == {None} and not any(name.startswith("etcd-server_") for name in names):
        message = "none of the packages contains the etcd server"
        yield SettingProblem(path, message, "add etcd-server_VERSION_ARCHITECTURE.deb")
    for release in filter(None, releases):
        yield from _check_arm_support(release, [file.architecture for file in files], path)
