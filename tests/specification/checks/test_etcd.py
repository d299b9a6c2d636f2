"""Test the checks of etcd's settings."""

import pytest

from imagegen.base.problems import Severity
from tests.specification.specs import (
    PLAIN,
    SHA,
    Fault,
    assert_reported,
    find_problems,
    list_settings_with,
)

FAULTS = {
    "election below five heartbeats": Fault(
        PLAIN + "etcd: {heartbeat_interval_ms: 500, election_timeout_ms: 2000}\n",
        ("election", "5"),
    ),
    "setting not in this version": Fault(
        PLAIN + 'distribution: debian-12\netcd: {settings: {ETCD_TLS_MIN_VERSION: "TLS1.2"}}\n',
        ("ETCD_TLS_MIN_VERSION", "3.4.25"),
    ),
    "unknown setting": Fault(
        PLAIN + "etcd: {settings: {ETCD_SNAPSHOT_CONT: '10000'}}\n", ("ETCD_SNAPSHOT_COUNT",)
    ),
    "setting that only imagegen sets": Fault(
        PLAIN + "etcd: {settings: {ETCD_INITIAL_CLUSTER_STATE: existing}}\n",
        ("ETCD_INITIAL_CLUSTER_STATE",),
    ),
    "dangerous setting": Fault(
        PLAIN + 'etcd: {settings: {ETCD_UNSAFE_NO_FSYNC: "true"}}\n', ("ETCD_UNSAFE_NO_FSYNC",)
    ),
    "authentication with a distribution's package": Fault(
        PLAIN + "distribution: debian-13\nauthentication: true\n",
        ("3.5.37", "install an upstream release"),
        Severity.WARNING,  # an error for new seeds
    ),
    "large quota": Fault(PLAIN + "etcd: {quota: 16GiB}\n", ("8",), Severity.WARNING),
    "metrics without authentication": Fault(
        PLAIN + "etcd: {metrics_url: 'http://0.0.0.0:2381'}\n",
        ("etcd.metrics_url", "metrics: {at: member, port: 2381, tls: false}"),
    ),
    "metrics at one member's address": Fault(
        PLAIN + "etcd: {metrics_url: 'https://10.0.0.1:2381'}\n",
        ("etcd.metrics_url", "10.0.0.1", "metrics: {at: member, port: 2381, tls: true}"),
    ),
    "two metrics settings": Fault(
        PLAIN + "etcd: {metrics: {}, metrics_url: 'http://127.0.0.1:2381'}\n",
        ("etcd.metrics_url: etcd.metrics ",),
    ),
    "compaction without a unit": Fault(
        PLAIN + "etcd: {auto_compaction: 8}\n", ("8h", "1000 revisions")
    ),
    "tiny quota": Fault(PLAIN + "etcd: {quota: 1000}\n", ("etcd.quota", "from 524288")),
    "no cipher suite for HTTP/2": Fault(
        PLAIN + "etcd: {settings: {ETCD_CIPHER_SUITES: TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}}\n",
        ("HTTP/2", "AES_128_GCM_SHA256"),
    ),
    "cipher suites for other keys": Fault(
        PLAIN + "etcd: {settings: {ETCD_CIPHER_SUITES: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "
        "ETCD_TLS_MAX_VERSION: TLS1.2}}\ndistribution: debian-13\n",
        ("ETCD_CIPHER_SUITES", "ecdsa-p256", "ECDHE_ECDSA"),
    ),
    "cipher suites for other keys, with TLS 1.3": Fault(
        PLAIN + "etcd: {settings: {ETCD_CIPHER_SUITES: TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256}}\n"
        "pki: {algorithm: rsa-2048}\n",
        ("ETCD_CIPHER_SUITES", "rsa-2048", "TLS 1.3"),
        Severity.WARNING,
    ),
    "host names in client certificates": Fault(
        PLAIN + "etcd: {settings: {ETCD_CLIENT_CERT_ALLOWED_HOSTNAME: corp.example}}\n",
        ("ETCD_CLIENT_CERT_ALLOWED_HOSTNAME", "pki.imports"),
    ),
    "equal ports": Fault(PLAIN + "etcd: {client_port: 2380}\n", ("peer_port",)),
    "log file in a directory of root": Fault(
        PLAIN + "etcd: {settings: {ETCD_LOG_OUTPUTS: 'stderr,/var/log/etcd.log'}}\n",
        ("ETCD_LOG_OUTPUTS", "/var/log/etcd.log", "/var/lib/etcd"),
        Severity.WARNING,
    ),
    "privileged port": Fault(
        PLAIN + "etcd: {client_port: 443}\n",
        ("etcd.client_port", "443", "1024"),
        Severity.WARNING,
    ),
    "privileged port for metrics": Fault(
        PLAIN + "etcd: {metrics: {port: 80}}\n",
        ("etcd.metrics.port", "80", "1024"),
        Severity.WARNING,
    ),
    "distribution too old": Fault(
        PLAIN + "distribution: ubuntu-22.04\n", ("3.3", "older than 3.4")
    ),
    "data directory off the disk": Fault(
        PLAIN + "data_disk: {device: /dev/vdb}\netcd: {data_directory: /srv/etcd}\n",
        ("etcd.data_directory", "/var/lib/etcd"),
    ),
    "name of a formatted disk": Fault(
        PLAIN + "data_disk: {device: /dev/disk/by-label/etcd-data}\n",
        ("data_disk.device", "/dev/disk/by-id/"),
        Severity.WARNING,
    ),
    "WAL in a directory of root": Fault(
        PLAIN + "etcd: {wal_directory: /var/lib/etcd-wal}\n",
        ("etcd.wal_directory", "/var/lib,", "/var/lib/etcd/wal"),
    ),
    "WAL on a mount point": Fault(
        PLAIN
        + "etcd: {wal_directory: /var/lib/etcd/wal}\n"
        + "extra_user_data: {mounts: [[LABEL=wal, /var/lib/etcd/wal]]}\n",
        ("etcd.wal_directory", "data_disk"),
    ),
    "WAL in a directory of a custom image": Fault(
        PLAIN + "install: {mode: preinstalled}\netcd: {wal_directory: /srv/fast/wal}\n",
        ("etcd.wal_directory", "/srv/fast,"),
        Severity.WARNING,
    ),
    "pinned etcd that corrupts data": Fault(
        PLAIN + 'install: {packages: ["etcd-server=3.5.2+ds-1"]}\n',
        ("install.packages[0]", "3.5.2", "3.5.3"),
    ),
    "a distribution too old for packages points to release": Fault(
        PLAIN + "distribution: ubuntu-22.04\n", ("3.3", "mode: release")
    ),
    "a distribution too old for first boot": Fault(
        PLAIN + "distribution: debian-11\n", ("too old", "debian-12")
    ),
    "setting not in this release": Fault(
        PLAIN
        + f"""\
etcd: {{settings: {{ETCD_FEATURE_GATES: InitialCorruptCheck=true}}}}
install: {{mode: release, release: {{version: "3.5.33", sha256: {{amd64: {SHA}}}}}}}
""",
        ("ETCD_FEATURE_GATES",),
    ),
}


#: Settings, the same etcd variable, a conflicting value for it, and the setting's value.
CONFLICTS = {
    "heartbeat_interval_ms: 200": ("ETCD_HEARTBEAT_INTERVAL", "100", "200"),
    "election_timeout_ms: 2000": ("ETCD_ELECTION_TIMEOUT", "100", "2000"),
    "quota: 4GiB": ("ETCD_QUOTA_BACKEND_BYTES", "2147483648", "4294967296"),
    "auto_compaction: 1h": ("ETCD_AUTO_COMPACTION_RETENTION", "2h", "1h"),
    "auto_compaction: 2h": ("ETCD_AUTO_COMPACTION_MODE", "revision", "periodic"),
    "auto_compaction: 1000 revisions": ("ETCD_AUTO_COMPACTION_MODE", "periodic", "revision"),
    "metrics_url: http://127.0.0.1:2381": (
        "ETCD_LISTEN_METRICS_URLS",
        "http://127.0.0.1:2382",
        "http://127.0.0.1:2381",
    ),
}


@pytest.mark.parametrize("setting", CONFLICTS)
def test_conflicting_values_are_only_a_warning(setting):
    """Version 0.1.0 accepted them, and used the value of the variable."""
    variable, conflicting, value = CONFLICTS[setting]
    text = f"{PLAIN}etcd:\n  {setting}\n  settings: {{{variable}: '%s'}}\n"
    problem, *_ = (line for line in find_problems(text % conflicting) if " overrides " in line)
    assert problem.startswith("warning: ")
    key = setting.partition(":")[0]
    for part in (f": etcd.settings.{variable}: ", conflicting, f" etcd.{key} ", "line 7", value):
        assert part in problem
    assert find_problems(text % value) == []


@pytest.mark.parametrize(
    ("setting", "text"),
    {
        "pki.directory": "pki: {directory: DIRECTORY}\n",
        "etcd.data_directory": "etcd: {data_directory: DIRECTORY}\n",
        "etcd.wal_directory": "etcd: {wal_directory: DIRECTORY}\n",
    }.items(),
)
@pytest.mark.parametrize(
    ("directory", "severity", "parent"),
    [
        ("/run/secrets/etcd", "warning", "/run"),
        ("/var/run/etcd", "warning", "/var/run"),
        ("/dev/shm/etcd", "warning", "/dev"),
        ("/tmp/etcd", "warning", "/tmp"),
        ("/etc/ssl/private/etcd", "warning", "/etc/ssl/private"),
        ("/root/etcd", "warning", "/root"),
        ("/runs/etcd", "", ""),
    ],
)
def test_temporary_and_private_directories_are_reported(setting, text, directory, severity, parent):
    problems = find_problems(PLAIN + text.replace("DIRECTORY", directory))
    matching = [problem for problem in problems if f": {setting}: /" in problem]
    assert len(matching) == bool(parent)
    assert all(p.startswith(severity) and f": {setting}: {parent} " in p for p in matching)


def test_data_disk_may_be_mounted_in_a_temporary_directory():
    text = PLAIN + "data_disk: {device: /dev/vdb, mount_point: %s}\n"
    assert find_problems(text % "/run/etcd") == []
    assert list_settings_with("warning", text % "/root/etcd") == ["data_disk.mount_point"]


@pytest.mark.parametrize(
    ("device", "is_reported"),
    {
        "/dev/vdb": False,
        "/dev/vdb1": True,
        "/dev/xvdba2": True,
        "/dev/nvme1n1": False,
        "/dev/nvme1n1p1": True,
        "/dev/disk/by-id/virtio-etcd-data": False,
        "/dev/disk/by-id/virtio-etcd-data-part1": True,
        "/dev/disk/by-path/pci-0000:00:05.0": False,
        "/dev/disk/by-partuuid/0a1b": True,
        "/dev/mapper/vg-etcd": True,
        "/dev/mapper/mpatha": False,
        "/dev/vg/etcd": True,
    }.items(),
)
def test_names_that_a_blank_disk_does_not_have_are_reported(device, is_reported):
    text = f"{PLAIN}data_disk: {{device: {device}}}\n"
    assert list_settings_with("warning", text) == ["data_disk.device"] * is_reported


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


def test_invalid_package_does_not_hide_other_faults():
    for packages in ("[7, etcd-server]", "7"):
        problems = find_problems(
            PLAIN + f"install: {{packages: {packages}}}\netcd: {{settings: {{ETCD_NO: x}}}}\n"
        )
        assert any("install.packages" in problem for problem in problems)
        assert any("ETCD_NO" in problem for problem in problems)


@pytest.mark.parametrize("pin", ["x", "3", "3." + "9" * 5000])
def test_invalid_pinned_version_is_an_error(pin):
    text = PLAIN + f"install: {{packages: ['etcd-server={pin}']}}\n"
    assert "install.packages[0]" in list_settings_with("error", text)


@pytest.mark.parametrize(
    "invalid",
    [
        'install: {mode: release, release: {version: "3.6"}}\n',
        "install: {packages: [etcd-server=x]}\n",
        "distribution: debian-99\n",
        "etcd: {version: 3.6}\n",
    ],
)
def test_unknown_version_causes_only_errors_that_all_versions_have(invalid):
    """Ignore ETCD_MAX_LEARNERS, which only etcd 3.4 does not have."""
    settings = "etcd: {settings: {ETCD_MAX_LEARNERS: '2', ETCD_NO: x}}\n"
    if invalid.startswith("etcd"):
        invalid, settings = "", settings.replace("{", "{version: 3.6, ", 1)
    problems = [problem.partition("\n")[0] for problem in find_problems(PLAIN + invalid + settings)]
    assert any("ETCD_NO" in problem for problem in problems)
    assert not any("ETCD_MAX_LEARNERS" in problem for problem in problems)
