"""Compose user-data without the first-boot program: ordinary cloud-config (`first_boot: plain`)."""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from imagegen.base.problems import ImagegenError
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.cloud_config import compose_system_settings, list_private_files
from imagegen.specification.first_boot import GUARDED_HINT, NEEDS_PROGRAM
from imagegen.specification.model import Install, Spec

#: cloud-init's defaults for the keys of a file in write_files.
_DEFAULTS = {"owner": "root:root", "permissions": "0644"}
#: The home directory of user etcd in Debian's package.
_HOME = "/var/lib/etcd"
#: If an image lists only one datasource and None, cloud-init treats a machine without its seed as a
#: new one, and replaces its network settings. With two it looks for them, and stays off.
_IGNORE_MISSING_SEED = (
    "if grep -Eqs '(NoCloud|ConfigDrive).*/dev/' /var/lib/cloud/instance/datasource; then "
    f"echo 'datasource_list: [NoCloud, ConfigDrive]' >{guest.DATASOURCES}; fi"
)


def check_plain_support(spec: Spec, feature: str) -> None:
    """Check that members can boot with a feature, by its name in `NEEDS_PROGRAM`."""
    if spec.is_plain and (purpose := NEEDS_PROGRAM.get(feature)):
        raise ImagegenError(
            f"does not support {feature}. That feature needs the first-boot program, which"
            f" {purpose}",
            where=f"{spec.cluster}: first_boot: {spec.first_boot}",
            hint=GUARDED_HINT
            + (", or pass --secrets embed" if feature.startswith("secrets: ") else ""),
        )


def compose_plain_config(
    cluster: Cluster, member: Member, write_files: Sequence[Mapping[str, Any]]
) -> dict[str, Any]:
    """Return the member's cloud-config, as cloud-init will load it."""
    spec = cluster.spec
    config = compose_system_settings(spec, member)
    if spec.install.release_version:
        # For a release, cloud-init creates user etcd before it writes the private keys. Packages
        # create this user themselves.
        account = {
            "name": guest.ETCD_USER,
            # cloud-init creates listed groups. useradd may be configured not to create any.
            "primary_group": guest.ETCD_USER,
            "groups": [guest.ETCD_USER],
            "system": True,
            "homedir": _HOME,
            "shell": "/usr/sbin/nologin",
        }
        config["users"] = [*config.get("users", ["default"]), account]
    extra_packages = spec.extra_user_data.get("packages") or ()
    # cloud-init expects a package with a version as a list of both.
    packages = [
        package.split("=", 1) if "=" in package else package
        for package in spec.install.apt_packages
    ]
    if packages or extra_packages:
        config["packages"] = [*packages, *extra_packages]
    # cloud-init writes deferred files last, wherever they are in the list.
    config["write_files"] = [
        {key: value for key, value in file.items() if _DEFAULTS.get(key) != value}
        for file in sorted(write_files, key=lambda file: file.get("defer", False))
    ]
    config["runcmd"] = [command for step in compose_steps(spec).values() for command in step]
    return config


def compose_steps(spec: Spec) -> dict[str, list[str]]:
    """Return the shell commands of `runcmd` by the name of their step, for comments."""
    user, install = guest.ETCD_USER, spec.install
    data, wal = spec.etcd.get_data_directory(spec.data_disk), spec.etcd.wal_directory
    # The package itself creates the default data directory.
    has_directory = install.mode == "package" and data == _HOME
    directories = [*([] if has_directory else [data]), *([wal] if wal else [])]
    private = list(list_private_files(spec))
    release = list(_list_release_commands(install))
    steps = {
        "seed": [_IGNORE_MISSING_SEED],
        "check": ["set -e"] if release else [],
        "release": release,
        "data": [shlex.join(["install", "-d", "-o", user, "-g", user, "-m", "0700", *directories])]
        if directories
        else [],
        "private": [shlex.join(["chown", f"{user}:", *private])] if private else [],
        "start": ["systemctl enable etcd.service", "systemctl restart --no-block etcd.service"],
        "hold": [f"apt-mark hold {install.held_package}"] if install.held_package else [],
        "uncheck": ["set +e"] if release and spec.extra_user_data.get("runcmd") else [],
    }
    return {name: commands for name, commands in steps.items() if commands}


def _list_release_commands(install: Install) -> Iterator[str]:
    """Yield the commands that download a release, check its digest and unpack it.

    The directories are the same as with the first-boot program, so that `imagegen upgrade` works.
    """
    release = install.release if install.mode == "release" else None
    if release is None:
        return
    archive, home = "/opt/etcd.tar.gz", f"{guest.RELEASES}/{release.version}"
    options: list[str] = []
    # Do not use apt's proxy for the download: it may serve only packages.
    if proxy := release.proxy or (install.apt and install.apt.proxy and "DIRECT"):
        options = [f"-oAcquire::{scheme}::Proxy={proxy}" for scheme in ("http", "https")]
    for architecture, sha256 in release.sha256.items():
        url = release.get_url(architecture)
        command = ["/usr/lib/apt/apt-helper", *options, "download-file", url, archive]
        download = shlex.join([*command, f"SHA256:{sha256}"])
        if len(release.sha256) > 1:
            download = f'[ "$(dpkg --print-architecture)" != {architecture} ] || {download}'
        yield download
    yield f"mkdir -p {home}"
    yield (
        f"tar -xzf {archive} -C {home} --strip-components=1 --no-same-owner "
        "--exclude='*.md' --exclude=Documentation"
    )
    yield f"rm {archive}"
    yield f"ln -sfn {release.version} {guest.RELEASES}/current"
    yield f"ln -sf {guest.RELEASES}/current/* {posixpath.dirname(guest.ETCD)}"
