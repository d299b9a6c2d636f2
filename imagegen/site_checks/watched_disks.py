"""Warn if Debian's node exporter would not report the disk of etcd's data or its WAL."""

import posixpath
import re
from collections.abc import Iterator

from imagegen.base.problems import Problem, create_uncertain_warning
from imagegen.documents.site_config import list_texts
from imagegen.specification.model import Spec

_PACKAGE = "prometheus-node-exporter"
_SETTINGS_FILE = f"/etc/default/{_PACKAGE}"
#: The folders that Debian and Ubuntu add to upstream's list of ignored mount points.
_IGNORED = ("mnt", "media")
#: The option that replaces this list, under its present and its former name.
_OPTION = re.compile(r"collector\.filesystem\.(?:mount-points-exclude|ignored-mount-points)(.*)")
_HINT = (
    "on each member, add --collector.filesystem.mount-points-exclude="
    "^/(dev|proc|run|sys|var/lib/docker/.+|var/lib/containers/storage/.+)($|/)"
    f" to ARGS in {_SETTINGS_FILE}, and run `sudo systemctl restart {_PACKAGE}`. For machines that"
    " boot from seeds, write that file in `extra_user_data`: see `imagegen docs"
    " monitoring-details disks-below-mnt-and-media`"
)


def check_watched_disks(spec: Spec) -> Iterator[Problem]:
    """Warn about etcd's directories in folders that node exporter ignores."""
    if not _uses_debian_exporter(spec) or spec.has_unread_files:
        return
    data = "etcd.data_directory"
    if spec.data_disk and not spec.etcd.data_directory:
        data = "data_disk.mount_point"
    directories = {
        data: spec.etcd.get_data_directory(spec.data_disk),
        "etcd.wal_directory": spec.etcd.wal_directory or "/",
    }
    ignored = _list_ignored_folders(spec)
    for setting, directory in directories.items():
        folder = posixpath.normpath(directory).lstrip("/").partition("/")[0]
        if folder in ignored:
            ignored.remove(folder)  # one warning is enough for the data and the WAL
            message = (
                f"node exporter ignores file systems below /{folder}, so EtcdDiskNearlyFull would"
                " not fire for this disk"
            )
            yield create_uncertain_warning(setting, message, _HINT)


def _uses_debian_exporter(spec: Spec) -> bool:
    if not spec.family.has_apt:
        return False
    # The spec cannot list the packages of a golden image.
    is_scraped = any(client.name == "prometheus" for client in spec.clients)
    if spec.install.mode == "preinstalled" and is_scraped:
        return True
    packages = (
        *spec.install.apt_packages,
        *spec.install.pinned_packages,
        str(spec.extra_user_data.get("packages")),
    )
    installs = re.compile(rf"\binstall\b.* {_PACKAGE}")
    is_listed = any(_PACKAGE in package for package in packages)
    return is_listed or any(installs.search(text) for _, text in list_texts(spec))


def _list_ignored_folders(spec: Spec) -> list[str]:
    """Return those of Debian's folders that the site's cloud-config evidently leaves ignored."""
    files = spec.extra_user_data.get("write_files", ())
    if any(_PACKAGE in file["path"] and file.keys() & {"source", "encoding"} for file in files):
        return []
    text = "\n".join(text for _, text in list_texts(spec))
    if "mount-points-include" in text:
        return []
    patterns = _OPTION.findall(text)
    return [
        folder
        for folder in _IGNORED
        if all(re.search(rf"[(|]/?{folder}[|)]", pattern) for pattern in patterns)
    ]
