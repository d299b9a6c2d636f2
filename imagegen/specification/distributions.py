"""The distributions that members can run, with their versions of etcd and cloud-init."""

from __future__ import annotations

import re
from collections.abc import Mapping
from difflib import get_close_matches

from imagegen.etcd.versions import EXAMPLE_RELEASE, Version
from imagegen.specification.families import RED_HAT_CLOUD_INIT, RED_HAT_USERS

#: The etcd version of each supported release, which determines the available settings
#: (packages.debian.org, packages.ubuntu.com). Debian 14 is still in testing and may get a newer
#: etcd; `etcd.version` can then set it.
DISTRIBUTIONS: Mapping[str, str] = {
    "debian-12": "3.4.23",
    "debian-13": "3.5.16",
    "debian-14": "3.5.30",
    "ubuntu-24.04": "3.4.30",
    "ubuntu-25.10": "3.5.16",
    "ubuntu-26.04": "3.5.16",
    "ubuntu-26.10": "3.5.16",
}
#: Code names and other names of the releases.
CODENAMES: Mapping[str, str] = {
    "bookworm": "debian-12",
    "trixie": "debian-13",
    "forky": "debian-14",
    "testing": "debian-14",
    "noble": "ubuntu-24.04",
    "questing": "ubuntu-25.10",
    "resolute": "ubuntu-26.04",
    "stonking": "ubuntu-26.10",
    "jammy": "ubuntu-22.04",
    "alma-9": "almalinux-9",
    "alma-10": "almalinux-10",
    **{name.partition("-")[2]: name for name in DISTRIBUTIONS},
}
#: The cloud-init version of each release, which determines the network settings that work. Ubuntu
#: has only netplan, and gets new versions of cloud-init as updates.
CLOUD_INIT: Mapping[str, tuple[int, int]] = {
    "debian-12": (22, 4),
    "debian-13": (25, 1),
    "debian-14": (26, 2),
    **dict.fromkeys(("ubuntu-22.04", "ubuntu-24.04", "ubuntu-25.10"), (25, 1)),
    **dict.fromkeys(("ubuntu-26.04", "ubuntu-26.10"), (26, 1)),
}
#: Releases whose apt verifies signatures with Sequoia, which rejects weak keys.
STRICT_APT = ("debian-13", "debian-14")
#: Releases whose initrd takes a DHCP lease. cloud-init cannot rename a NIC that has an address
#: (canonical/cloud-init#6887).
EARLY_DHCP = ("ubuntu-26.04", "ubuntu-26.10")
#: Releases whose cloud images boot with net.ifnames=0, so that their first NIC is eth0.
KEEPS_ETH0 = ("almalinux-9", "almalinux-10", "rhel-9", "rocky-9")
#: Where a distribution lists the fixes in its etcd packages.
TRACKERS: Mapping[str, str] = {
    "debian": "https://security-tracker.debian.org/tracker/source-package/etcd",
    "ubuntu": "https://ubuntu.com/security/cves?package=etcd",
}
#: System users in the images of Debian and Ubuntu that cannot log in (base-passwd, systemd).
SYSTEM_USERS = frozenset({
    "daemon", "bin", "sys", "sync", "games", "man", "lp", "mail", "news", "uucp", "proxy",
    "www-data", "backup", "list", "irc", "_apt", "nobody", "sshd", "messagebus", "polkitd",
    "systemd-network", "systemd-resolve", "systemd-timesync",
})  # fmt: skip
#: Groups in these images, including those that cloud-init adds for the default user.
GROUPS = SYSTEM_USERS | {
    "root", "adm", "tty", "disk", "kmem", "dialout", "fax", "voice", "cdrom", "floppy", "tape",
    "sudo", "audio", "dip", "operator", "src", "shadow", "utmp", "video", "sasl", "plugdev",
    "staff", "users", "nogroup", "crontab", "input", "kvm", "render", "sgx", "netdev", "lxd",
    "admin", "systemd-journal",
}  # fmt: skip
#: Those of these groups that only Ubuntu's images are known to have before the first boot.
UBUNTU_GROUPS = frozenset({"admin", "lxd"})
#: Releases whose etcd is older than 3.4, the oldest version that imagegen supports.
TOO_OLD: Mapping[str, str] = {
    "debian-11": "3.3.25",
    "ubuntu-20.04": "3.2.26",
    "ubuntu-22.04": "3.3.25",
}
#: Releases that are not supported with an etcd from another source either.
TOO_OLD_FOR_ANY = ("debian-11", "ubuntu-20.04")
#: The releases that members can run. Those in TOO_OLD need an etcd from another source.
SUPPORTED = (*sorted({*DISTRIBUTIONS, *TOO_OLD} - {*TOO_OLD_FOR_ANY}), *RED_HAT_USERS)
#: The etcd versions to assume if nothing is known about the members, the newest one last.
MAY_BE = tuple(sorted(map(Version.parse, {*DISTRIBUTIONS.values(), EXAMPLE_RELEASE})))


def explain_other_system(name: str) -> str:
    """Return the hint for an unsupported system; empty if the name resembles a supported one."""
    systems = {_strip_to_system(known) for known in (*SUPPORTED, *CODENAMES, "redhat")} - {""}
    system = _strip_to_system(name)
    if not system or system.startswith(tuple(systems)):
        return ""
    return "" if get_close_matches(system, systems, cutoff=0.7) else "is not a supported system"


def _strip_to_system(name: str) -> str:
    """Return a name without its version, and without the word that most systems share."""
    return re.sub("linux|[^a-z]", "", name)


def get_shipped_etcd(distribution: str | None) -> Version:
    """Return the distribution's own etcd version, or the oldest one (Debian 12) if unknown."""
    return Version.parse(DISTRIBUTIONS.get(distribution or "", DISTRIBUTIONS["debian-12"]))


def get_cloud_init_version(distribution: str | None) -> tuple[int, int]:
    """Return the distribution's cloud-init version, or the oldest one (Debian 12) if unknown."""
    if distribution in RED_HAT_USERS:
        return RED_HAT_CLOUD_INIT
    return CLOUD_INIT.get(distribution or "", CLOUD_INIT["debian-12"])


def list_default_users(distribution: str | None) -> tuple[str, ...]:
    """Return the name of the image's default user, or each possible name if it is unknown."""
    return (get_default_user(distribution),) if distribution else ("debian", "ubuntu")


def get_default_user(distribution: str) -> str:
    """Return the user who gets the SSH keys in a distribution's cloud image."""
    return RED_HAT_USERS.get(distribution) or distribution.partition("-")[0]
