"""The distributions that members can run, with their versions of etcd and cloud-init."""

import re
from collections.abc import Mapping
from datetime import date
from difflib import get_close_matches
from functools import partial

from imagegen.base.values import frozen
from imagegen.etcd.versions import EXAMPLE_RELEASE, Version
from imagegen.specification.families import DEBIAN, RED_HAT, Family


@frozen
class Distribution:
    """A release that members can run. No field has a default, so that none can be forgotten."""

    #: Other names that a spec may use. The first is the code name, if the release has one.
    aliases: tuple[str, ...]
    family: Family
    #: The user who gets the SSH keys in the cloud image.
    default_user: str
    #: The version of the etcd package (packages.debian.org, packages.ubuntu.com), if there is one.
    etcd: str | None
    #: This determines the network settings that work. Ubuntu gets newer versions as updates.
    cloud_init: tuple[int, int]
    #: Whether apt verifies signatures with Sequoia, which rejects weak keys.
    has_strict_apt: bool
    #: Whether the initrd takes a DHCP lease. cloud-init cannot rename a NIC that has an address
    #: (canonical/cloud-init#6887).
    has_early_dhcp: bool
    #: Whether the cloud image boots with net.ifnames=0, so that its first NIC is eth0.
    keeps_eth0: bool
    #: The pattern of the names that its useradd accepts; None if that was not tried.
    user_names: str | None
    #: The end of its updates without a paid extension (distro-info-data), if that is announced.
    last_day: date | None

    def has_ended(self, today: date) -> bool:
        """Tell whether the release no longer gets updates."""
        return self.last_day is not None and self.last_day < today


#: The names that shadow's useradd accepts, unless a distribution has changed the rule.
USUAL_USER_NAMES = r"(?![0-9]+$|\.\.?$)[a-zA-Z0-9_.][a-zA-Z0-9_.-]*\$?"

#: What the Red Hat family shares. Its cloud-init is that of 9.6 and later.
_red_hat = partial(
    Distribution,
    family=RED_HAT,
    etcd=None,
    cloud_init=(24, 4),
    has_strict_apt=False,
    has_early_dhcp=False,
    user_names=None,
)
_red_hat_9 = partial(_red_hat, last_day=date(2032, 5, 31))
_red_hat_10 = partial(_red_hat, last_day=date(2035, 5, 31))

RELEASES: Mapping[str, Distribution] = {
    "debian-12": Distribution(
        aliases=("bookworm", "12"),
        family=DEBIAN,
        default_user="debian",
        etcd="3.4.23",
        cloud_init=(22, 4),
        has_strict_apt=False,
        has_early_dhcp=False,
        keeps_eth0=False,
        user_names=r"[^-+~:,\s][^:,\s]{0,31}",
        last_day=date(2028, 6, 30),
    ),
    "debian-13": Distribution(
        aliases=("trixie", "13"),
        family=DEBIAN,
        default_user="debian",
        etcd="3.5.16",
        cloud_init=(25, 1),
        has_strict_apt=True,
        has_early_dhcp=False,
        keeps_eth0=False,
        user_names=USUAL_USER_NAMES,
        last_day=date(2030, 6, 30),
    ),
    # Debian 14 is still in testing and may get a newer etcd; `etcd.version` can then set it.
    "debian-14": Distribution(
        aliases=("forky", "testing", "14"),
        family=DEBIAN,
        default_user="debian",
        etcd="3.5.30",
        cloud_init=(26, 2),
        has_strict_apt=True,
        has_early_dhcp=False,
        keeps_eth0=False,
        user_names=None,
        last_day=None,
    ),
    "ubuntu-22.04": Distribution(
        aliases=("jammy",),
        family=DEBIAN,
        default_user="ubuntu",
        etcd="3.3.25",
        cloud_init=(25, 1),
        has_strict_apt=False,
        has_early_dhcp=False,
        keeps_eth0=False,
        user_names=None,
        last_day=date(2027, 6, 1),
    ),
    "ubuntu-24.04": Distribution(
        aliases=("noble", "24.04"),
        family=DEBIAN,
        default_user="ubuntu",
        etcd="3.4.30",
        cloud_init=(25, 1),
        has_strict_apt=False,
        has_early_dhcp=False,
        keeps_eth0=False,
        user_names=None,
        last_day=date(2029, 5, 31),
    ),
    "ubuntu-25.10": Distribution(
        aliases=("questing", "25.10"),
        family=DEBIAN,
        default_user="ubuntu",
        etcd="3.5.16",
        cloud_init=(25, 1),
        has_strict_apt=False,
        has_early_dhcp=False,
        keeps_eth0=False,
        user_names=None,
        last_day=date(2026, 7, 9),
    ),
    "ubuntu-26.04": Distribution(
        aliases=("resolute", "26.04"),
        family=DEBIAN,
        default_user="ubuntu",
        etcd="3.5.16",
        cloud_init=(26, 1),
        has_strict_apt=False,
        has_early_dhcp=True,
        keeps_eth0=False,
        user_names=None,
        last_day=date(2031, 5, 29),
    ),
    "ubuntu-26.10": Distribution(
        aliases=("stonking", "26.10"),
        family=DEBIAN,
        default_user="ubuntu",
        etcd="3.5.16",
        cloud_init=(26, 1),
        has_strict_apt=False,
        has_early_dhcp=True,
        keeps_eth0=False,
        user_names=None,
        last_day=date(2027, 7, 15),
    ),
    "almalinux-9": _red_hat_9(aliases=("alma-9",), default_user="almalinux", keeps_eth0=True),
    "almalinux-10": _red_hat_10(aliases=("alma-10",), default_user="almalinux", keeps_eth0=True),
    "rhel-9": _red_hat_9(aliases=(), default_user="cloud-user", keeps_eth0=True),
    "rhel-10": _red_hat_10(aliases=(), default_user="cloud-user", keeps_eth0=False),
    "rocky-9": _red_hat_9(aliases=(), default_user="rocky", keeps_eth0=True),
    "rocky-10": _red_hat_10(aliases=(), default_user="rocky", keeps_eth0=False),
}
#: Releases that are not supported, even with an etcd from another source.
TOO_OLD_FOR_ANY = ("debian-11", "ubuntu-20.04")

# These follow from RELEASES.
SUPPORTED = tuple(RELEASES)
CODENAMES = {alias: name for name, release in RELEASES.items() for alias in release.aliases}
STRICT_APT = tuple(name for name, release in RELEASES.items() if release.has_strict_apt)
EARLY_DHCP = tuple(name for name, release in RELEASES.items() if release.has_early_dhcp)
KEEPS_ETH0 = tuple(name for name, release in RELEASES.items() if release.keeps_eth0)
_PACKAGES = {name: release.etcd for name, release in RELEASES.items() if release.etcd}
#: The versions of the etcd packages that are too old for imagegen, and of all others.
TOO_OLD = {
    name: etcd for name, etcd in _PACKAGES.items() if Version.parse(etcd) < Version.parse("3.4.0")
}
DISTRIBUTIONS = {name: etcd for name, etcd in _PACKAGES.items() if name not in TOO_OLD}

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
    return RELEASES.get(distribution or "", RELEASES["debian-12"]).cloud_init


def get_family(distribution: str | None) -> Family:
    """Return the family of a distribution. A spec that names none is for Debian or Ubuntu."""
    release = RELEASES.get(distribution or "")
    return release.family if release else DEBIAN


def list_default_users(distribution: str | None) -> tuple[str, ...]:
    """Return the name of the image's default user, or each possible name if it is unknown."""
    return (get_default_user(distribution),) if distribution else ("debian", "ubuntu")


def get_default_user(distribution: str) -> str:
    """Return the user who gets the SSH keys in a distribution's cloud image."""
    if distribution in RELEASES:
        return RELEASES[distribution].default_user
    return distribution.partition("-")[0]
