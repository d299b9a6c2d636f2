"""verify.sh answers whether a seed will work on an image, and seal.sh removes what it can."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)

from tests.conftest import ROOT, require_program
from tests.packer.images import PRIVATE_KEY, create_sealed_image, run_script, write_files

CLOUD, SITE = "etc/cloud/cloud.cfg", "etc/cloud/cloud.cfg.d/99-site.cfg"
MODULES = """\
cloud_init_modules: [bootcmd, write-files, growpart, resizefs, disk_setup, mounts, set_hostname,
  users-groups, ssh]
cloud_config_modules: [apt-configure, ntp, {name: runcmd}]
cloud_final_modules: [package-update-upgrade-install, write-files-deferred, [scripts-user, always]]
"""
INTERFACES = "etc/network/interfaces"
LOOPBACK = "source /etc/network/interfaces.d/*\nauto lo\niface lo inet loopback\n"
DHCP = "allow-hotplug ens18\niface ens18 inet dhcp\n"
NETWORKD = "[Match]\nName=en*\n[Network]\nDHCP=yes\n"
COMPETING = {
    INTERFACES: LOOPBACK + DHCP,
    f"{INTERFACES}.d/setup": "auto eth0\niface eth0 inet static\n  address 10.0.2.15/24\n",
    "etc/systemd/network/05-wired.network": NETWORKD,
    "etc/NetworkManager/system-connections/Wired connection 1": "[connection]\ntype=ethernet\n",
    "etc/sysconfig/network-scripts/ifcfg-eth0": 'DEVICE="eth0"\nBOOTPROTO=dhcp\n',
    "usr/lib/netplan/90-default.yaml": "network: {ethernets: {all: {dhcp4: true}}}",
}


@pytest.fixture
def image(tmp_path):
    write_files(tmp_path, {CLOUD: MODULES, INTERFACES: LOOPBACK})
    return create_sealed_image(tmp_path)


def verify(image, files, status):
    """Return the findings for an image with these files."""
    write_files(image, files)
    done = run_script("verify.sh", image)
    assert done.returncode == status, done.stderr
    return done.stderr


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("path", "text", "status", "word"),
    [
        (CLOUD, MODULES.replace("bootcmd, ", ""), 1, "add bootcmd to cloud_init_modules"),
        (SITE, "cloud_config_modules: [ntp]", 1, "add runcmd to cloud_config_modules"),
        (SITE, "cloud_config_modules: [scripts_user, runcmd]", 1, "scripts_user runs before"),
        (CLOUD, MODULES.replace("mounts, ", ""), 0, "add mounts"),
        (SITE, "runcmd: [touch /ran]", 0, "move runcmd to extra_user_data"),
        (SITE, "write_files: [{path: /a}]", 0, "move write_files to extra_user_data"),
        (SITE, "users: [{name: a, plain_text_passwd: b}]", 0, "a password"),
        (SITE, "## template: jinja\n{% if a %}", 0, "not checked"),
        ("usr/lib/systemd/system/cloud-final.service", "", 1, "systemctl enable"),
        pytest.param("home/admin/.ssh/id", PRIVATE_KEY, 1, "KEEP_KEYS", id="key at home"),
        ("etc/shadow", "root:$y$hash:1::::::", 0, "usermod"),
        ("etc/systemd/network/99-default.network", NETWORKD, 0, "own settings"),
    ],
)
def test_a_finding_names_its_file_and_a_remedy(image, path, text, status, word):
    findings = verify(image, {path: text}, status)
    assert f"/{path}" in findings
    assert word in findings


def test_only_the_merged_settings_count(image):
    files = {
        CLOUD: "cloud_config_modules: []\nruncmd: [a]",
        "etc/cloud/cloud.cfg.d/10-all.cfg": MODULES + "merge_how: list(append)+dict(recurse_array)",
        SITE: "cloud_init_modules: [seed_random]\nruncmd: []",
    }
    assert not verify(image, files, 0)


def test_a_masked_stage_fails(image):
    (image / "etc/systemd/system").mkdir(parents=True)
    (image / "etc/systemd/system/cloud-config.service").symlink_to("/dev/null")
    assert "unmask" in verify(image, {"usr/lib/systemd/system/cloud-config.service": ""}, 1)


@pytest.mark.slow
def test_the_settings_of_every_renderer_are_reported_and_removed(image):
    findings = verify(image, COMPETING, 1)
    removed = run_script("network_settings.py", "remove", image).stdout
    assert [path for path in COMPETING if f"/{path}:" not in findings] == []
    assert len(removed.splitlines()) == len(COMPETING)
    assert (image / INTERFACES).read_text() == LOOPBACK
    assert not verify(image, {}, 0)


def test_other_links_and_a_further_nic_keep_their_settings(image):
    tunnel, further = "iface wg0 inet static\n  address 10.9.0.1/24\n", f"{INTERFACES}.d/storage"
    files = {
        INTERFACES: f"{LOOPBACK}auto ens18 wg0\n{DHCP}{tunnel}",
        further: "iface ens19 inet dhcp\n",
        "sys/class/net/ens18": "",
    }
    write_files(image, files)
    run_script("network_settings.py", "remove", image)
    assert (image / INTERFACES).read_text() == f"{LOOPBACK}auto wg0\n{tunnel}"
    assert f"warning: /{further}" in verify(image, {}, 0)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("nic", "status"), [("ens18", 1), ("ens19", 0), ("eth1", 0)])
def test_a_mounted_image_may_configure_a_further_nic(image, nic, status):
    assert nic in verify(image, {f"{INTERFACES}.d/own": f"iface {nic} inet dhcp\n"}, status)


def test_ifupdown_has_to_read_the_seeds_file(image):
    warnings = verify(image, {"usr/sbin/ifup": ""}, 0)
    assert "network.renderer" in warnings
    assert "resolvconf" in warnings
    assert "interfaces.d/*" in verify(image, {INTERFACES: "auto lo\n"}, 1)


def test_only_real_keys_count(image):
    key, lines = ec.generate_private_key(ec.SECP256R1()), PRIVATE_KEY.splitlines()
    real = {
        f"opt/{form}-{number}": key.private_bytes(Encoding.PEM, form, cipher).decode()
        for form in (PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL)
        for number, cipher in enumerate((NoEncryption(), BestAvailableEncryption(b"secret")))
    }
    real["opt/account.json"] = json.dumps({"key": PRIVATE_KEY})
    examples = {
        "usr/local/examples.json": f"{lines[0]}<a very long private key string>{lines[-1]}",
        "usr/local/shortened.md": "\n".join((*lines[:2], lines[-1])),
        "etc/ssl/private/README": "Put keys here.",
    }
    write_files(image, examples)
    der = key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    (image / "etc/ssl/private/key.der").write_bytes(der)
    findings = verify(image, real, 1)
    assert [path for path in (*real, *examples) if path in findings] == list(real)
    assert "key.der" in findings


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("path", "text", "status", "words"),
    [
        (SITE, "system_info: {network: {renderers: [netplan]}}", 1, "none of its network"),
        ("usr/lib/systemd/system/networking.service", "", 1, "systemctl enable networking"),
        (INTERFACES, f"{LOOPBACK}iface br0 inet dhcp\n", 0, "br0 gets an address"),
    ],
)
def test_a_network_that_may_not_work(image, path, text, status, words):
    programs = {"usr/bin/cloud-init": "", "usr/sbin/ifup": ""}
    assert words in verify(image, {**programs, path: text}, status)


def test_a_masked_etcd_fails(image):
    (image / "etc/systemd/system").mkdir(parents=True)
    (image / "etc/systemd/system/etcd.service").symlink_to("/dev/null")
    assert "unmask etcd" in verify(image, {}, 1)


def test_sealing_spares_only_its_own_scripts(tmp_path):
    ignored = shutil.ignore_patterns("__pycache__")
    scripts = shutil.copytree(ROOT / "packer/scripts", tmp_path / "scripts", ignore=ignored)
    before = sorted(tmp_path.rglob("*"))
    write_files(tmp_path, {"scripts/register.sh": "TOKEN=a", ".ssh/id": ""})
    command = ("sh", "-ec", '. "$0"; empty_except_scripts "$1"', scripts / "common.sh", tmp_path)
    subprocess.run(command, check=True)
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.programs
def test_python_3_9_loads_each_program(tmp_path):
    """verify.sh can check a mounted image from a host with RHEL 9."""
    scripts = ROOT / "packer/scripts"
    (tmp_path / "yaml").symlink_to(Path(yaml.__file__).parent)
    code = "\n".join(f"import {path.stem}" for path in scripts.glob("*.py"))
    command = (require_program("python-3.9"), "-B", "-c", code)
    subprocess.run(command, env={"PYTHONPATH": f"{scripts}:{tmp_path}"}, check=True)
