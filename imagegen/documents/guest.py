"""Define the paths of imagegen's files on a member, for templates and programs."""

import hashlib
import re
from collections.abc import Iterable
from types import SimpleNamespace

PROGRAM = "/usr/local/lib/imagegen/firstboot"
INSTALL_SCRIPT = "/usr/local/lib/imagegen/install-etcd.sh"
START_SCRIPT = "/usr/local/lib/imagegen/start-etcd.sh"
UNINSTALL_SCRIPT = "/usr/local/lib/imagegen/uninstall.sh"
CONFIG = "/etc/imagegen/member.json"
#: The ID of the last change that has reached the member: see imagegen.store.stamps.
STAMP = "/etc/imagegen/stamp"
SEED_KEYS = "/etc/imagegen/seed-logins.json"
#: Marks a machine that install.sh has made a member. It keeps its host name and its cloud-init.
EXISTING = "/etc/imagegen/existing"
STATE_DIRECTORY = "/var/lib/imagegen"
RESULT = f"{STATE_DIRECTORY}/result.json"
SNAPSHOT = f"{STATE_DIRECTORY}/snapshot.db"
CLOSED = f"{STATE_DIRECTORY}/closed"
GATE = f"{STATE_DIRECTORY}/etcd-may-start"
#: Exists while etcd needs a restart to read the files that a script has installed.
PENDING = f"{STATE_DIRECTORY}/etcd-must-restart"
#: A copy of etcd's unit and drop-in during an upgrade, for the rollback.
KEPT_UNITS = f"{STATE_DIRECTORY}/kept-units.json"
#: Marks a machine from which imagegen's files were removed. Its package of etcd may still be there.
REMOVED = f"{STATE_DIRECTORY}/removed"
#: What install.sh notes for the removal: the directories that it has created, the packages that
#: were on hold, and the settings of a preinstalled etcd.
OWNERS_HOLDS = f"{STATE_DIRECTORY}/owners-holds"
NEW_DIRECTORIES = f"{STATE_DIRECTORY}/new-directories"
OWNERS_DEFAULTS = f"{STATE_DIRECTORY}/owners-settings"
#: A command of the site creates this file so that first boot no longer waits for cloud-init.
SITE_READY = "/run/imagegen-site-ready"
HOSTS = "/etc/hosts"
HOSTNAME = "/etc/hostname"
NEEDRESTART = "/etc/needrestart/conf.d/imagegen.conf"
#: The proxies whose URLs have a password.
APT_PROXY = "/etc/apt/apt.conf.d/90imagegen-proxy"
RELEASE_PROXY = "/etc/imagegen/release-proxy.conf"
PURGE_GUARD = "/etc/dpkg/dpkg.cfg.d/imagegen"
#: The beginning of the paths at which dpkg keeps the scripts and the file list of etcd's package.
PACKAGE_INFO = "/var/lib/dpkg/info/etcd-server"
ETCD_DEFAULTS = "/etc/default/etcd"
#: A copy of the last settings with which etcd was healthy. It is deleted once etcd is healthy with
#: the new settings.
KEPT_DEFAULTS = f"{ETCD_DEFAULTS}.kept"
ETCD_UNIT = "/etc/systemd/system/etcd.service"
ETCD_DROPIN = "/etc/systemd/system/etcd.service.d/10-imagegen.conf"
#: Its name puts it after the drop-ins of a site, whose settings it must override.
CLOSED_DROPIN = "/etc/systemd/system/etcd.service.d/99-imagegen-closed.conf"
CRL_DROPIN = "/etc/systemd/system/etcd.service.d/10-imagegen-crl.conf"
MOUNTS_DROPIN = "/etc/systemd/system/etcd.service.d/10-imagegen-mounts.conf"
#: The script that decides whether a seed is applied, and the drop-in that tells it of etcd's start.
SEED_SCRIPT = "/usr/local/lib/imagegen/seed.sh"
SEED_DROPIN = "/etc/systemd/system/etcd.service.d/10-imagegen-seed.conf"
#: The program that calls that script for seeds that do not, and the drop-in that starts it.
OLD_SEED_PROGRAM = "/usr/local/lib/imagegen/old-seed"
SEED_GUARD = "/etc/systemd/system/cloud-init-local.service.d/imagegen.conf"
SEED_FILES = (OLD_SEED_PROGRAM, SEED_SCRIPT, SEED_DROPIN, SEED_GUARD)
#: The instance-id of the seed whose files are completely on the disk.
TAKEN = "/etc/imagegen/seed"
#: Exists if imagegen has created ETCD_UNIT, which can also belong to the image.
OWN_UNIT = "/etc/imagegen/own-unit"
#: cloud-init skips each module that has an entry in this directory.
MARKS = "/var/lib/cloud/instance/sem"
#: With this file, cloud-init does not run. `after_boot: scrub` creates it.
CLOUD_INIT_OFF = "/etc/cloud/cloud-init.disabled"
KEYS_UNIT = "/etc/systemd/system/imagegen-keys.path"
FIRSTBOOT_UNIT = "/etc/systemd/system/imagegen-firstboot.service"
ETCD_USER = "etcd"
#: For upstream releases: a link to the current release in RELEASES.
ETCD = "/usr/local/bin/etcd"
#: Contains a directory for each release, and the link `current` to one of them.
RELEASES = "/opt/etcd"
#: The versions that imagegen has put there, one on each line.
OWN_RELEASES = f"{RELEASES}/.imagegen-releases"
#: The programs of a release: links like ETCD.
PROGRAMS = (ETCD, "/usr/local/bin/etcdctl", "/usr/local/bin/etcdutl")
#: In this file, first boot sets cloud-init's datasources for boots without the seed. The last
#: file counts, and images have names such as 99_nocloud.cfg.
DATASOURCES = "/etc/cloud/cloud.cfg.d/zz-imagegen.cfg"
#: Settings that can force cloud-init to run, even if it does not find a datasource.
DS_IDENTIFY = "/etc/cloud/ds-identify.cfg"
#: Where a platform can put the seed's files for cloud-init.
SEED_COPIES = "/var/lib/cloud/seed"
#: A link with which first boot shows its state above the login prompt.
LOGIN_NOTICE = "/etc/issue.d/imagegen.issue"
CONSOLE = "/dev/console"
BACKUP_PROGRAM = "/usr/local/lib/imagegen/backup"
BACKUP_CONFIG = "/etc/imagegen/backup.json"
BACKUP_SERVICE = "/etc/systemd/system/imagegen-backup.service"
BACKUP_TIMER = "/etc/systemd/system/imagegen-backup.timer"
BACKUP_PASSWORD = "/etc/imagegen/backup-password"  # noqa: S105 - a path
BACKUP_ENVIRONMENT = "/etc/imagegen/backup-environment"
BACKUP_SSH_KEY = "/etc/imagegen/backup-ssh-key"
BACKUP_CA = "/etc/imagegen/backup-ca"
BACKUP_CERTIFICATE = "/etc/imagegen/backup-client.pem"
BACKUP_KEY = "/etc/imagegen/backup-client-key.pem"
RENEWAL_PROGRAM = "/usr/local/lib/imagegen/renew"
RENEWAL_CONFIG = "/etc/imagegen/renewal.json"
RENEWAL_SERVICE = "/etc/systemd/system/imagegen-renewal.service"
RENEWAL_DROPIN = "/etc/systemd/system/etcd.service.d/05-imagegen-renewal.conf"
RENEWAL_TIMER = "/etc/systemd/system/imagegen-renewal.timer"
TIMER_SERVICES = (BACKUP_SERVICE, RENEWAL_SERVICE)
#: For programs that do not fit into user-data: what installs them, and what starts that.
LOADER = "/usr/local/lib/imagegen/loader"
LOADER_DROPIN = f"{FIRSTBOOT_UNIT}.d/loader.conf"
#: The file names that these programs have next to the private keys, by their paths.
SEPARATE_PROGRAMS = {
    BACKUP_PROGRAM: "program-backup",
    RENEWAL_PROGRAM: "program-renewal",
    PROGRAM: "program-firstboot",
}
#: The directory in which node exporter looks for metrics files (Debian's and Ubuntu's default).
METRICS = "/var/lib/prometheus/node-exporter"
#: The value `paths` in the templates of scripts. Its names are public.
TEMPLATE_PATHS = SimpleNamespace(
    config=CONFIG,
    console=CONSOLE,
    datasources=DATASOURCES,
    ds_identify=DS_IDENTIFY,
    etcd_unit=ETCD_UNIT,
    existing=EXISTING,
    firstboot_unit=FIRSTBOOT_UNIT,
    gate=GATE,
    keys_unit=KEYS_UNIT,
    links=ETCD.rpartition("/")[0],
    login_notice=LOGIN_NOTICE,
    marks=MARKS,
    new_directories=NEW_DIRECTORIES,
    own_releases=OWN_RELEASES,
    own_unit=OWN_UNIT,
    owners_holds=OWNERS_HOLDS,
    owners_settings=OWNERS_DEFAULTS,
    package_info=PACKAGE_INFO,
    purge_guard=PURGE_GUARD,
    releases=RELEASES,
    removed=REMOVED,
    seed_copies=SEED_COPIES,
    seed_script=SEED_SCRIPT,
    settings=ETCD_DEFAULTS,
    state=STATE_DIRECTORY,
    taken=TAKEN,
    uninstall_script=UNINSTALL_SCRIPT,
)


def get_served_path(token: str) -> str:
    """Return the path of the file by which seed.sh notes that a cluster has run on its machine."""
    return f"{STATE_DIRECTORY}/served-{token.replace('/', '_')}"


def get_finished_path(instance_id: str) -> str:
    """Return the path of the file that marks first boot as complete, for one instance-id."""
    return f"{STATE_DIRECTORY}/finished-{instance_id}"


def get_keys_label(instance_id: str) -> str:
    """Return the label of the disk with a member's private keys.

    It has 16 characters, the maximum in Joliet. The label contains the beginning of the digest in
    the instance-id, which depends on store, cluster, member and generation.
    """
    return f"keys-{instance_id.rsplit('-', 2)[1][:11]}"


def get_snapshot_label(sha256: str) -> str:
    """Return the label of a disk with a snapshot: 16 characters that depend on its content."""
    return f"snap-{sha256[:11]}"


def get_bundle_label(digests: Iterable[str]) -> str:
    """Return the label of a disk with a bundle: 16 characters that depend on its content."""
    return f"etcd-{hashlib.sha256(' '.join(sorted(digests)).encode()).hexdigest()[:11]}"


def get_unit_path(name: str) -> str:
    """Return the path of a systemd unit."""
    return f"/etc/systemd/system/{name}"


def get_wants_path(name: str) -> str:
    """Return the path of the link that starts a unit at each boot, as for `systemctl enable`."""
    return get_unit_path(f"multi-user.target.wants/{name}")


def list_timers(paths: Iterable[str]) -> list[str]:
    """Return the names of the systemd timers among these paths."""
    return [path.rpartition("/")[2] for path in paths if path.endswith(".timer")]


def get_apt_source_path(name: str) -> str:
    """Return the path of a package source (sources.list(5), deb822)."""
    return f"/etc/apt/sources.list.d/{name}.sources"


def get_apt_key_path(name: str) -> str:
    """Return the path of the only key that apt trusts for a package source."""
    return f"/etc/apt/keyrings/{name}.asc"


def get_mount_unit_name(path: str) -> str:
    """Return systemd's name for the mount unit of a path (systemd.unit, "String escaping")."""

    def escape(match: re.Match[str]) -> str:
        return "-" if match[0] == "/" else f"\\x{ord(match[0]):02x}"

    name = re.sub(r"/|^\.|[^\w:.]", escape, path.strip("/"), flags=re.ASCII)
    return f"{name}.mount"
