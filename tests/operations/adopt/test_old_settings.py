"""imagegen.operations.adopt.old_settings: the configuration files of other tools."""

from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.etcd.versions import Version
from imagegen.operations.adopt.old_settings import read_old_settings, select_settings

EXPECTED = {
    "ETCD_NAME": "a",
    "ETCD_SNAPSHOT_COUNT": "10000",
    "ETCD_PEER_CLIENT_CERT_AUTH": "true",
    "ETCD_LOG_OUTPUTS": "stderr,stdout",
}
FILES = {
    "environment": """\
# Environment file for etcd
ETCD_NAME="a"
ETCD_SNAPSHOT_COUNT=10000
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_LOG_OUTPUTS='stderr,stdout'
ETCD_WAL_DIR=
ETCDCTL_ENDPOINTS=https://127.0.0.1:2379
""",
    "DAEMON_ARGS": """\
ETCD_NAME=a
DAEMON_ARGS="--snapshot-count 10000 --peer-client-cert-auth --log-outputs='stderr,stdout'"
""",
    "unit": """\
[Unit]
Description=etcd -- a key-value store

[Service]
Environment=GOGC=50 "ETCD_LOG_OUTPUTS=stderr,stdout"
ExecStart=/usr/bin/etcd --name=replaced

# /etc/systemd/system/etcd.service.d/override.conf
[Service]
ExecStart=
ExecStart=/usr/local/bin/etcd \\
  --name a \\
# --debug \\
  --snapshot-count=10000 \\
  --peer-client-cert-auth $DAEMON_ARGS
""",
    "pod": """\
kind: Pod
spec:
  containers:
  - name: other
    command: [other, --name=b]
  - name: etcd
    command: [etcd, --name=a, --peer-client-cert-auth]
    args: [--snapshot-count, 10000]
    env:
    - {name: ETCD_LOG_OUTPUTS, value: "stderr,stdout"}
    - {name: GOMAXPROCS, value: "2"}
""",
    "etcd.conf.yml": """\
name: a
wal-dir:
snapshot-count: 10000
log-outputs: [stderr, stdout]
client-transport-security:
peer-transport-security:
  client-cert-auth: true
""",
}


@pytest.mark.parametrize("kind", FILES)
def test_each_format_gives_variables(kind, tmp_path):
    (path := tmp_path / "config").write_text(FILES[kind])
    assert read_old_settings(path) == EXPECTED


@pytest.mark.parametrize(
    "content",
    [b"", b"\xff\x00\xfe", b"- list", b"a: [", b"kind: Pod", b"kind: Pod\nspec: {containers: 1}",
     b"1: 2", b"peer-transport-security: text", b"cluster: demo", b"ETCD_NAME=a\n" * 200_000],
    ids=range(10),
)  # fmt: skip
def test_another_file_is_an_error(content, tmp_path):
    (path := tmp_path / "config").write_bytes(content)
    with pytest.raises(ImagegenError, match=r"does not contain any etcd settings|not UTF-8|2 MiB"):
        read_old_settings(path)


@pytest.mark.parametrize(
    ("number", "duration"), [(5_000_000_000, "5s"), (1_500_000_000, "1500ms"), ("5m", "5m")]
)
def test_a_number_in_a_yaml_file_is_in_nanoseconds(number, duration, tmp_path):
    (path := tmp_path / "config").write_text(
        f"experimental-watch-progress-notify-interval: {number}"
    )
    assert list(read_old_settings(path).values()) == [duration]


def test_the_unread_file_of_a_unit_is_named(tmp_path):
    unit = "[Service]\nEnvironmentFile=-/etc/default/etcd\nExecStart=etcd --name a\n"
    (path := tmp_path / "config").write_text(unit)
    assert select(**read_old_settings(path)) == ({}, ["file: EnvironmentFile"])


def select(**settings: str) -> tuple[dict[str, str], list[str]]:
    """Return the variables that are kept, and the places of the warnings."""
    kept, warnings = select_settings(settings, Version(3, 5, 36), Path("file"))
    return kept, [warning.where for warning in warnings]


def test_tuning_is_kept_and_identity_is_dropped_silently():
    tuning = {"ETCD_ELECTION_TIMEOUT": "5000", "ETCD_LISTEN_METRICS_URLS": "http://127.0.0.1:2381"}
    silent = {
        "ETCD_INITIAL_CLUSTER_TOKEN": "k8s_etcd",
        "ETCD_ENABLE_V2": "false",
        "ETCD_PROXY": "off",
    }
    assert select(**tuning, **silent) == (tuning, [])


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ETCD_FORCE_NEW_CLUSTER", "true"),
        ("ETCD_STRICT_RECONFIG_CHECK", "false"),
        ("ETCD_UNKNOWN", "1"),
        ("ETCD_CLIENT_CRL_FILE", "/etc/crl.der"),
        ("ETCD_AUTH_TOKEN", "jwt,priv-key=/etc/jwt.key,sign-method=RS256"),
        ("ETCD_LOG_OUTPUTS", "/var/log/etcd.log"),
        ("ETCD_LISTEN_METRICS_URLS", "http://10.0.0.11:2381"),
        ("ETCD_CIPHER_SUITES", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
        ("ETCD_HEARTBEAT_INTERVAL", "900"),
        ("ETCD_CORS", "a\nb"),
    ],
)
def test_a_setting_that_new_members_cannot_have_is_named(name, value):
    assert select(**{name: value}) == ({}, [f"file: {name}"])


@pytest.mark.parametrize(
    ("name", "reason", "hint"),
    [
        ("ETCD_CONFIG_FILE", "", "Set --config"),
        ("ETCD_ENABLE_V2", "", "no client depends"),
        ("ETCD_MAX_WALS", "'true'", "etcd.settings"),
    ],
)
def test_the_warning_fits_the_setting(name, reason, hint):
    _, [warning] = select_settings({name: "true"}, Version(3, 5, 36), Path("file"))
    assert reason in warning.what
    assert hint in warning.hint
