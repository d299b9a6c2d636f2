"""A doubt is a warning of the build, and a note in `check`. No example raises one."""

import json
import re
import shutil

import pytest
import yaml

from imagegen.session.load import load_spec
from tests.conftest import EXAMPLES, NOW
from tests.documents.rendered import built
from tests.helpers.command import Run
from tests.helpers.examples import read_example
from tests.site_checks.specs import POLICY_ROUTE, format_members, list_uncertain_warnings

MEMBER = "address: 10.0.0.N"
REPOSITORY = "repository: 'rest:https://backups.example.org/', password_file: p"
RELEASE = f"version: 3.6.18, sha256: {{amd64: {'ab' * 32}}}"
CERTIFICATE = built("smallest")[1].ca.certificate_pem
KEY = "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----\n"
#: A word of each doubt, and a spec that raises it.
DOUBTS = {
    "extra_addresses": format_members(POLICY_ROUTE, "install: {mode: preinstalled}"),
    "EtcdDiskNearlyFull": format_members(
        MEMBER,
        "etcd: {data_directory: /mnt/etcd}\ninstall: {extra_packages: [prometheus-node-exporter]}",
    ),
    "monitor": format_members(MEMBER, "extra_user_data: {runcmd: [ufw allow from monitor]}"),
    "10.0.0.3": format_members(
        MEMBER, "extra_user_data: {runcmd: [ufw allow from 10.9.0.0/24, ufw enable]}"
    ),
    "outgoing": format_members(
        MEMBER,
        "extra_user_data: {runcmd: [ufw default deny outgoing, ufw allow 22:2380/tcp, ufw enable]}",
    ),
    "home directory": format_members(MEMBER, "etcd: {data_directory: /home/debian/etcd}"),
    "turns the machine off": format_members(
        MEMBER, "extra_user_data: {power_state: {mode: poweroff}}"
    ),
    "HOST/BUCKET": format_members(MEMBER, "backup: {repository: 's3://b/e', password_file: p}"),
    "JWTs": format_members(
        MEMBER,
        f"install: {{mode: release, release: {{{RELEASE}}}}}\nauthentication: true\n"
        "etcd: {settings: {ETCD_AUTH_TOKEN_TTL: 600}}",
    ),
    "chmod 600": format_members(MEMBER, f"backup: {{{REPOSITORY}, environment_file: public}}"),
    "a private key": format_members(MEMBER, f"backup: {{{REPOSITORY}, ca_file: both}}"),
}
#: The words of those that are certain, so that they are warnings in `check` too.
CERTAIN = ("home directory", "HOST/BUCKET", "JWTs", "chmod 600", "a private key")


def write_spec(folder, text):
    (folder / "c.yaml").write_text(text)
    for name, mode, content in (
        ("p", 0o600, "correct horse"),
        ("public", 0o644, "AWS_SECRET_ACCESS_KEY=hunter2"),
        ("both", 0o600, CERTIFICATE + KEY + CERTIFICATE),
    ):
        (folder / name).write_text(content)
        (folder / name).chmod(mode)


@pytest.mark.parametrize("word", DOUBTS)
def test_the_build_warns_and_a_strict_check_passes_if_in_doubt(word, tmp_path):
    write_spec(tmp_path, DOUBTS[word])
    check = Run("check", "--strict", "c.yaml", cwd=tmp_path)
    assert (check.status, word in check.err) == (word in CERTAIN, True), check.err
    [result] = json.loads(Run("check", "--json", "c.yaml", cwd=tmp_path).out)
    assert {item["severity"] for item in result["problems"] if word in str(item)} == {
        "warning" if word in CERTAIN else "note"
    }
    build = Run("build", "c.yaml", cwd=tmp_path)
    assert build.status == 0
    assert re.search(r"warning(\[.*\])?: c.yaml:", build.err)
    assert word in build.err
    assert "hunter2" not in build.err + check.err


def test_members_get_only_the_certificates_of_the_storage(tmp_path):
    write_spec(tmp_path, DOUBTS["a private key"])
    assert load_spec(tmp_path / "c.yaml", now=NOW).backup_secrets["ca_file"] == 2 * CERTIFICATE


@pytest.mark.parametrize(
    ("url", "status"), [("http://0.0.0.0", 1), ("http://127.0.0.1", 0), ("https://127.0.0.1", 0)]
)
def test_a_client_port_without_tls_is_a_doubt_only_on_loopback(url, status, tmp_path):
    setting = f"ETCD_LISTEN_CLIENT_HTTP_URLS: '{url}:2383'"
    install = f"install: {{mode: release, release: {{{RELEASE}}}}}"
    write_spec(tmp_path, format_members(MEMBER, f"etcd: {{settings: {{{setting}}}}}\n{install}"))
    assert Run("check", "--strict", "c.yaml", cwd=tmp_path).status == status
    build = Run("build", "c.yaml", cwd=tmp_path)
    assert build.status == status
    assert ("without TLS" in build.err) == (url == "http://127.0.0.1")


@pytest.mark.parametrize(
    "path",
    sorted(path for path in EXAMPLES.rglob("*.yaml") if path.stem not in ("base", "scripts")),
    ids=lambda path: str(path.relative_to(EXAMPLES)),
)
def test_no_example_raises_a_doubt(path, tmp_path):
    for base in path.parent.glob("base.yaml"):
        shutil.copy(base, tmp_path)
    spec = yaml.safe_load(read_example(path))
    spec.get("pki", {}).pop("imports", None)  # the files do not exist
    loaded = load_spec(tmp_path / "c.yaml", yaml.safe_dump(spec).encode(), now=NOW)
    assert not [problem for problem in loaded.problems if problem.is_uncertain]


@pytest.mark.parametrize(
    "options",
    [
        "",
        "--first-address fd00::11",
        "--data-disk /dev/disk/by-id/a",
        "--for patroni --existing 10.1.0.1 --existing 10.2.0.1 --existing 10.3.0.1",
    ],
)
def test_a_spec_of_init_does_not_raise_a_doubt(options, tmp_path):
    run = Run("init", *options.split(), cwd=tmp_path)
    assert run.status == 0, run.err
    assert not list_uncertain_warnings((tmp_path / "cluster.yaml").read_text())
