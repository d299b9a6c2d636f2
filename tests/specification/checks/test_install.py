"""Test the checks of the `install` section."""

import json

import pytest

from imagegen.base.problems import Severity
from tests.helpers.openpgp import PUBLIC_KEY
from tests.specification.specs import PLAIN, SHA, STATIC, Fault, assert_reported, find_problems

BUNDLED = "etcd-v3.5.33-linux-amd64.tar.gz"


def add_apt_source(settings: str) -> str:
    """Return a spec with an APT source that has these settings."""
    source = f"name: own, uri: 'http://10.0.0.9/d', key: {json.dumps(PUBLIC_KEY)}, {settings}"
    return f"{PLAIN}install: {{apt: {{sources: [{{{source}}}]}}}}\n"


FAULTS = {
    "source without components": Fault(
        add_apt_source("suite: trixie"),
        ("install.apt.sources[0]: ", "`components`", "entire source"),
    ),
    "path with components": Fault(
        add_apt_source("suite: ./, components: [main]"),
        ("install.apt.sources[0].components: ", "entire source"),
    ),
    "port that does not exist": Fault(
        PLAIN + "install: {apt: {proxy: 'http://10.0.0.9:99999'}}\n",
        ("install.apt.proxy: ", "port is not valid"),
    ),
    "package that Debian has renamed": Fault(
        PLAIN + "distribution: debian-13\ninstall: {packages: [etcd]}\n",
        ("install.packages[0]", "etcd-server", "etcd-client"),
        Severity.WARNING,
    ),
    "NTP client that cloud-init cannot configure": Fault(
        PLAIN + "ntp: {pools: [a.test]}\ninstall: {extra_packages: [htop, openntpd=1:6.2]}\n",
        ("install.extra_packages[1]: openntpd ", "chrony"),
        Severity.WARNING,
    ),
    "mirror without security updates": Fault(
        PLAIN + 'distribution: debian-13\ninstall: {apt: {mirror: "http://m.test/debian"}}\n',
        ("install.apt.mirror", "security_mirror"),
        Severity.WARNING,
    ),
    "only a security mirror": Fault(
        PLAIN + 'install: {apt: {security_mirror: "http://m.test/debian-security"}}\n',
        ("install.apt.security_mirror", "`mirror`"),
        Severity.WARNING,
    ),
    "mode release without a release": Fault(
        PLAIN + "install: {mode: release}\n", ("install: mode release ", "imagegen pin")
    ),
    "release without digests": Fault(
        PLAIN + 'install: {mode: release, release: {version: "3.5.33", sha256: {}}}\n',
        ("install.release.sha256", "amd64", "arm64"),
    ),
    "etcd 3.4 on arm64": Fault(
        PLAIN
        + f'install: {{mode: release, release: {{version: "3.4.45", sha256: {{arm64: {SHA}}}}}}}\n',
        ("install.release.sha256", "3.4.45", "arm64"),
    ),
    "one URL for two archives": Fault(
        PLAIN
        + f"""\
install:
  mode: release
  release:
    {{version: "3.5.33", sha256: {{amd64: {SHA}, arm64: {SHA}}}, url: "http://m.test/etcd.tgz"}}
""",
        ("install.release.url", "{architecture}"),
    ),
    "unknown placeholder": Fault(
        PLAIN
        + f"""\
install:
  mode: release
  release: {{version: "3.5.33", sha256: {{amd64: {SHA}}}, url: "http://m.test/{{arch}}.tgz"}}
""",
        ("install.release.url", "{arch}", "{architecture}"),
    ),
    "password in a URL": Fault(
        PLAIN
        + f"""\
install:
  mode: release
  release: {{version: "3.5.33", sha256: {{amd64: {SHA}}}, url: "http://joe:pw@m.test/etcd.tgz"}}
""",
        ("install.release.url: ", "password"),
    ),
    "version that differs from the release": Fault(
        PLAIN
        + f"""\
etcd: {{version: "3.4.30"}}
install: {{mode: release, release: {{version: "3.5.33", sha256: {{amd64: {SHA}}}}}}}
""",
        ("etcd.version: ", "3.5.33"),
    ),
    "version that differs from the pinned package": Fault(
        PLAIN
        + """\
etcd: {version: "3.4"}
install: {packages: ["etcd-server=3.5.16-4"]}
""",
        ("etcd.version: ", "3.5.16-4"),
    ),
    "a package pinned to two versions": Fault(
        PLAIN
        + """\
install:
  packages: ["etcd-server=3.5.16-4"]
  extra_packages: ["etcd-server=3.5.17-1"]
""",
        ("install.extra_packages[0]: etcd-server=3.5.17-1", "install.packages[0]", "line 7"),
    ),
    "pinned version older than the minimum": Fault(
        PLAIN + 'install: {packages: ["etcd-server=3.5.16-4"], minimum_version: "3.6"}\n',
        ("install.minimum_version: ", "3.5.16-4"),
    ),
    "mode bundle without files": Fault(
        PLAIN + "install: {mode: bundle}\n", ("install: mode bundle ", "imagegen pin")
    ),
    "mode release with an empty release": Fault(
        PLAIN + "install: {mode: release, release: }\n", ("install: mode release ",)
    ),
    "mode bundle with an empty bundle": Fault(
        PLAIN + "install: {mode: bundle, bundle: }\n", ("install: mode bundle ",)
    ),
    "mode bundle with an empty list": Fault(
        PLAIN + "install: {mode: bundle, bundle: []}\n", ("install: mode bundle ",)
    ),
    "a bundle of two releases": Fault(
        PLAIN
        + f"""\
install:
  mode: bundle
  bundle:
    - {{file: a/etcd-v3.5.33-linux-amd64.tar.gz, sha256: {SHA}}}
    - {{file: a/etcd-v3.5.32-linux-arm64.tar.gz, sha256: {SHA}}}
""",
        ("install.bundle: ", "3.5.33", "3.5.32"),
    ),
    "a bundle without etcd": Fault(
        PLAIN
        + f"install: {{mode: bundle, bundle: [{{file: jq_1.7-1_amd64.deb, sha256: {SHA}}}]}}\n",
        ("install.bundle: ", "etcd-server_"),
    ),
    "packages to download in mode bundle": Fault(
        PLAIN
        + f"""\
install:
  mode: bundle
  extra_packages: [chrony]
  bundle: [{{file: etcd-v3.5.33-linux-amd64.tar.gz, sha256: {SHA}}}]
""",
        ("install.extra_packages: ", "mode: bundle", "`bundle`"),
    ),
    "pinned version that the distribution does not have": Fault(
        PLAIN + 'distribution: debian-12\ninstall: {packages: ["etcd-server=3.5.16-4"]}\n',
        ("install.packages: ", "debian-12", "3.4.23", "apt-cache madison"),
        Severity.WARNING,
    ),
    "version that the distribution does not have": Fault(
        PLAIN + 'distribution: debian-13\netcd: {version: "3.7.3"}\n',
        ("etcd.version: debian-13 ", "3.5.16", "mode: release"),
        Severity.WARNING,
    ),
    "minimum version that the distribution does not have": Fault(
        PLAIN + 'distribution: debian-13\ninstall: {minimum_version: "3.6"}\n',
        ("install.minimum_version: debian-13 ", "3.5.16"),
        Severity.WARNING,
    ),
    "only etcd-client": Fault(
        PLAIN + "install: {packages: [etcd-client]}\n",
        ("install.packages: etcd-client ",),
        Severity.WARNING,
    ),
    "a release in mode package": Fault(
        PLAIN + f'install: {{release: {{version: "3.5.33", sha256: {{amd64: {SHA}}}}}}}\n',
        ("install.release: ", "in package mode"),
    ),
}


@pytest.mark.parametrize("version", ["3.5", "3.5.16"])
def test_version_may_repeat_the_pinned_one(version):
    """Accept specs written for imagegen 0.1.0."""
    pinned = 'install: {packages: ["etcd-server=3.5.16-4"], minimum_version: "3.5.16"}\n'
    assert find_problems(PLAIN + f'etcd: {{version: "{version}"}}\n' + pinned) == []


@pytest.mark.parametrize(
    "settings",
    [
        'etcd: {version: "3.5.30"}\n',  # an update within the branch
        'install: {minimum_version: "3.5"}\n',
        'etcd: {version: "3.7.3"}\ninstall: {apt: {mirror: "http://m.test", '
        'security_mirror: "http://s.test"}}\n',
        'etcd: {version: "3.7.3"}\ninstall: {mode: preinstalled, minimum_version: "3.6"}\n',
    ],
)
def test_version_that_the_packages_may_have_is_accepted(settings):
    assert find_problems(f"{PLAIN}distribution: debian-13\n{settings}") == []


WITHOUT_DNS = STATIC.replace("dns: [10.0.0.53], ", "")
NETWORK_CONFIG = "network_config: {version: 2, ethernets: {ens3: {addresses: [10.0.0.13/24]%s}}}"
RELEASE = (
    f'install: {{mode: release, release: {{version: "3.5.33", sha256: {{amd64: {SHA}}}%s}}%s}}\n'
)
#: Specs, and the host that first boot cannot resolve, or an empty string.
UNRESOLVED = {
    WITHOUT_DNS: "the image's package mirror",
    WITHOUT_DNS + "install: {apt: {mirror: http://Deb.test:80/debian}}\n": "deb.test",
    WITHOUT_DNS + "install: {apt: {proxy: http://me:it@proxy.test}}\n": "proxy.test",
    WITHOUT_DNS + RELEASE % ("", ""): "github.com",
    WITHOUT_DNS
    + RELEASE % (", url: http://10.0.0.5/etcd", ", extra_packages: [jq]"): "the image's",
    STATIC.replace(
        "interface: ens3}\nnet", f"{NETWORK_CONFIG % ''}}}\nnet"
    ): "the image's package mirror",
    STATIC: "",
    PLAIN: "",
    STATIC.replace(
        "interface: ens3}\nnet",
        f"{NETWORK_CONFIG % ', nameservers: {addresses: [10.0.0.53]}'}}}\nnet",
    ): "",
    STATIC.replace("interface: ens3}\nnet", "network_config: {config: disabled}}\nnet"): "",
    WITHOUT_DNS.replace("ens3}", "ens3, nics: [{interface: ens4, dhcp: true}]}"): "",
    WITHOUT_DNS + "install: {mode: preinstalled}\n": "",
    WITHOUT_DNS + f"install: {{mode: bundle, bundle: [{{file: {BUNDLED}, sha256: {SHA}}}]}}\n": "",
    WITHOUT_DNS + "install: {apt: {mirror: 'http://[fd00::5]:80/debian'}}\n": "",
    WITHOUT_DNS + "install: {apt: {proxy: http://10.0.0.5:3142, mirror: http://deb.test/}}\n": "",
    WITHOUT_DNS + RELEASE % (", url: http://10.0.0.5/etcd", ""): "",
    WITHOUT_DNS
    + "install: {apt: {mirror: http://deb.test/debian}}\n"
    + "hosts: [{address: 10.0.0.5, names: [deb.test]}]\n": "",
    WITHOUT_DNS + "extra_user_data: {apt: {proxy: http://10.0.0.5:3142}}\n": "",
    WITHOUT_DNS
    + "extra_user_data: {bootcmd: [echo DNS=10.0.0.5 >>/etc/systemd/resolved.conf]}\n": "",
}


@pytest.mark.parametrize("text", UNRESOLVED)
def test_missing_dns_server_is_reported_if_first_boot_needs_one(text):
    host = UNRESOLVED[text]
    problems = [
        problem for problem in find_problems(text) if f" {host or 'DNS server'} " in problem
    ]
    assert len(problems) == bool(host)
    for problem in problems:
        assert problem.startswith("warning: ")
        assert "`network.dns`" in problem or "`nameservers`" in problem


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


@pytest.mark.parametrize(
    "source",
    [
        "install: {packages: [etcd], apt: {sources: [{name: own, uri: 'http://m.test/d', "
        f"suite: ./, key: {json.dumps(PUBLIC_KEY)}}}]}}}}\n",
        "install: {packages: [etcd], apt: {mirror: 'http://m.test/debian'}}\n",
        "install: {packages: [etcd]}\nextra_user_data: {apt: {sources: {}}}\n",
    ],
)
def test_another_source_may_have_the_package_etcd(source):
    assert not any("install.packages" in problem for problem in find_problems(PLAIN + source))
