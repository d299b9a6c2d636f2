"""Test the settings of a spec."""

import pytest

from imagegen.specification.read import parse_spec
from tests.helpers.releases import install_section
from tests.specification.specs import PLAIN, SHA, Fault, assert_reported

FAULTS = {
    "bad token": Fault(PLAIN + 'token: "a b"\n', ("token",)),
    "unknown value for secrets": Fault(PLAIN + "secrets: vault\n", ("secrets", "external")),
    "unsupported architecture": Fault(
        PLAIN
        + f'install: {{mode: release, release: {{version: "3.5.33", sha256: {{armhf: {SHA}}}}}}}\n',
        ("install.release.sha256.armhf: ", "arm64"),
    ),
    "release without a patch level": Fault(
        PLAIN
        + f'install: {{mode: release, release: {{version: "3.5", sha256: {{amd64: {SHA}}}}}}}\n',
        ("install.release.version: '3.5' ",),
    ),
    "release that corrupts data": Fault(
        PLAIN
        + f'install: {{mode: release, release: {{version: "3.5.1", sha256: {{amd64: {SHA}}}}}}}\n',
        ("install.release.version: '3.5.1' ", "3.5.3"),
    ),
    "bundled file without a version in its name": Fault(
        PLAIN + f"install: {{mode: bundle, bundle: [{{file: etcd.tgz, sha256: {SHA}}}]}}\n",
        ("install.bundle[0].file: 'etcd.tgz' ",),
    ),
    "APT source with an invalid key": Fault(
        PLAIN
        + """\
install:
  apt:
    sources: [{name: x, uri: "http://m.test/x", suite: x, key: "0xABCD"}]
""",
        ("install.apt.sources[0].key", "gpg --armor"),
    ),
    "release without digests": Fault(
        PLAIN + 'install: {mode: release, release: {version: "3.5.33"}}\n',
        ("install.release: sha256 is missing",),
    ),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


@pytest.mark.parametrize(
    ("settings", "release", "tracker"),
    [
        ("", None, "the distribution's security tracker"),
        ("distribution: ubuntu-24.04\n", "3.4.30", "https://ubuntu.com/security/"),
        ("distribution: debian-13\n", "3.5.16", "https://security-tracker.debian.org/"),
        ("etcd: {version: 3.6.16}\n", "3.6.16", "the distribution's"),
        ("etcd: {version: '3.6'}\n", None, "the distribution's"),
        ("install: {packages: [etcd-server=3.5.30+ds-1]}\n", "3.5.30", "the distribution's"),
        ("install: {packages: [etcd-client=3.5.30+ds-1]}\n", None, "the distribution's"),
        (install_section("3.7.0"), "3.7.0", None),
    ],
)
def test_etcd_release_of_members(settings, release, tracker):
    """Return a release only if its patch level is known, and a tracker only for packages."""
    spec, _ = parse_spec(PLAIN + settings, source="c.yaml")
    assert (str(spec.etcd_release) if spec.etcd_release else None) == release
    if tracker:
        assert str(spec.package_tracker).startswith(tracker)
    else:
        assert spec.package_tracker is None


def test_client_may_be_named_after_a_person():
    spec, _ = parse_spec(f"{PLAIN}clients: [{{name: max.mustermann}}]\n", source="c.yaml")
    assert spec.clients[0].name == "max.mustermann"
