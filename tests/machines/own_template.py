"""Paste the block of packer/README.md into other people's templates, and boot the results."""

import json
import re
from dataclasses import replace
from pathlib import Path

import yaml

from tests.conftest import ROOT
from tests.docs.pages import list_blocks
from tests.harness.namespaces.sshd import create_key
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import run
from tests.harness.virtual.image import Image
from tests.harness.virtual.installer import PASSWORD, USER, install_debian, serve_mirror
from tests.harness.virtual.network import serve_dhcp
from tests.harness.virtual.testbed import Testbed, example, imagegen
from tests.helpers.releases import sha256

from . import drill
from .drill import require
from .golden import PREINSTALLED, require_packer, run_packer
from .install import release_archive
from .logins import prepare_ssh
from .selection import CLOUD_BOOKWORM, CLOUD_TRIXIE, NeedsVm, Scenarios

_SNIPPETS = list(list_blocks((ROOT / "packer/README.md").read_text()))
BLOCK = next(text for language, text in _SNIPPETS if language == "hcl")
INSTALL = next(
    yaml.safe_load(text)["install"] for language, text in _SNIPPETS if language == "yaml"
)


def build(testbed: Testbed, folder: Path, builder: str, source: dict, provisioners: str) -> str:
    """Run Packer with a template of one source, and return its output."""
    require_packer()
    imagegen("packer", "export", "golden", cwd=folder)
    settings = "".join(f"{name} = {json.dumps(value)}\n" for name, value in source.items())
    (folder / "own.pkr.hcl").write_text(
        f'source "{builder}" "own" {{\n{settings}}}\n'
        f'build {{\nsources = ["source.{builder}.own"]\n{provisioners}}}\n'
    )
    (folder / "test.pkrvars.json").write_text("{}")
    (folder / "console.log").touch()
    run_packer(testbed, folder, folder / "console.log")
    return (folder / "packer.log").read_text()


def try_login(testbed: Testbed, destination: str, key: Path) -> bool:
    """Tell whether a machine accepts this key or the build's password."""
    askpass = testbed.work / "askpass"
    askpass.write_text('#!/bin/sh\necho "$PASSWORD"\n')
    askpass.chmod(0o755)
    done = testbed.network.client(
        *("env", f"SSH_ASKPASS={askpass}", "SSH_ASKPASS_REQUIRE=force", f"PASSWORD={PASSWORD}"),
        *("ssh", "-F", "none", "-i", str(key), "-o", "NumberOfPasswordPrompts=1"),
        *("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"),
        *(destination, "true"),
        timeout=300,
    )
    require(done.returncode == 0 or "denied" in done.stderr, done.stderr)
    return done.returncode == 0


def bake_installed_disk(testbed: Testbed, folder: Path) -> Image:
    """Run the block on the installer's disk, with a password for SSH and sudo."""
    base = install_debian(testbed)
    kind = base.release.architecture
    source = {
        "iso_url": str(base.disk),
        "iso_checksum": "none",
        "disk_image": True,
        "skip_resize_disk": True,
        "skip_compaction": True,
        "accelerator": kind.accelerator,
        "memory": 1024,
        "headless": True,
        "qemuargs": [["-cpu", kind.cpu], ["-serial", f"file:{folder}/console.log"]],
        "ssh_username": USER,
        "ssh_password": PASSWORD,
        "ssh_timeout": "20m",
        "shutdown_command": "echo '{}' | sudo -S shutdown -P now".format(
            PASSWORD.replace("'", "'\\''")
        ),
    }
    add_key = (
        f"mkdir -p .ssh; echo {create_key(folder / 'build-key').strip()} >.ssh/authorized_keys"
    )
    own_step = f'provisioner "shell" {{ inline = ["{add_key}"] }}\n'
    print(build(testbed, folder, "qemu", source, own_step + BLOCK), flush=True)
    image = replace(base, path=folder)
    result = folder / "output-own/packer-own"
    run("qemu-img", "convert", "-O", "raw", str(result), str(image.disk), timeout=600)
    return image


def from_installer(testbed: Testbed) -> str:
    """Form a cluster of three clones on a LAN whose DHCP server offers them other addresses."""
    folder = testbed.work / "installer"
    operator = prepare_ssh(folder)
    with serve_mirror(testbed.network):
        image = bake_installed_disk(testbed, folder)
    spec = example(3, distribution="debian-13", install=PREINSTALLED)
    spec |= {"ssh_authorized_keys": [operator], "ssh": {"user": "debian"}}
    spec["network"]["renderer"] = "ifupdown"
    for member in spec["members"]:
        member.pop("mac", None)
        member["interface"] = "ens3"  # as during the installation
    cluster = replace(testbed, image=image).cluster(testbed.build(folder.name, spec))
    leases = {member.machine.mac: f"10.240.0.20{n}" for n, member in enumerate(cluster.members)}
    with serve_dhcp(testbed.network, leases, folder / "dhcp.log"), cluster:
        figures = drill.form(cluster, seed=0, stagger=0)
        for member in cluster.members:
            member.machine.shut_down()
            member.machine.seed = None
        cluster.power_on(seed=0, stagger=0)
        cluster.wait_until_serving()
        for member in cluster.members:
            member.machine.wait_for_line("login:|Debian GNU/Linux 13 .* ttyS0", 600)
        drill.check_membership(cluster)
        drill.check_reads(cluster, "rebooted")
        address = spec["members"][0]["address"]
        require(try_login(testbed, f"debian@{address}", folder / "key"), "the spec's key fails")
        for user in (USER, "debian", "root"):
            is_open = try_login(testbed, f"{user}@{address}", folder / "build-key")
            require(not is_open, f"the build's login works for {user}")
        cluster.members[0].sh(f"test ! -e /home/{USER}; ! id {USER}")
        require("DHCPACK" not in (folder / "dhcp.log").read_text(), "a member has taken a lease")
    return f"last of 3 healthy after {max(member.healthy for member in figures):.0f} s"


def boot_build_machine(cluster: ContainerCluster) -> dict[str, str]:
    """Start a machine that accepts only the build's key. Return the null builder's settings."""
    spec, key = json.loads(json.dumps(cluster.spec)), cluster.folder / "build-key"
    cluster.spec["ssh_authorized_keys"] = [create_key(key).strip()]
    cluster.boot_existing()
    cluster.spec = spec
    address = spec["members"][0]["address"]
    return {"ssh_host": address, "ssh_username": "debian", "ssh_private_key_file": str(key)}


def _boot_as_member(cluster: ContainerCluster) -> None:
    cluster.imagegen("build")
    cluster.reboot(with_new_seeds=True)
    cluster.wait_until_healthy()


def in_container(testbed: Testbed, provisioners: str, user: str = "debian") -> str:
    """Run provisioners twice with the null builder, and boot that machine as a member."""
    with ContainerCluster(testbed, 1, install=INSTALL) as cluster:
        source = boot_build_machine(cluster)
        (machine,), address, key = (
            cluster.machines,
            source["ssh_host"],
            cluster.folder / "build-key",
        )
        if user == "root":
            machine.sh(_OPEN_ROOT.format(PASSWORD))
            source = {"ssh_host": address, "ssh_username": user, "ssh_password": PASSWORD}
        require(try_login(testbed, f"{user}@{address}", key), "the build cannot log in")
        output = build(testbed, cluster.folder, "null", source, provisioners * 2)
        require("hint:" not in output, output)
        # As the disk is if the builder now cuts the power.
        machine.sh("! grep -rq AAAA /home /root/.ssh && ! grep -q ':\\$' /etc/shadow /etc/shadow-")

        _boot_as_member(cluster)
        cluster.imagegen("status --ssh")
        require(not try_login(testbed, f"{user}@{address}", key), "the build's login works")
        return json.loads(machine.sh("cat /etc/imagegen-image.json"))["source"]


_OPEN_ROOT = """
printf '%s yes\\n' PermitRootLogin PasswordAuthentication >/etc/ssh/sshd_config.d/00-build.conf
systemctl restart ssh
userdel --remove debian
rm -f /root/.ssh/authorized_keys
chpasswd <<'END'
root:{}
END
"""


def with_release(testbed: Testbed) -> str:
    """Upload an archive, and keep the build's user."""
    archive = release_archive(testbed)
    upload = f'provisioner "file" {{\nsource = "{archive}"\ndestination = "/tmp/etcd.tgz"\n}}\n'
    variables = (
        f'ETCD_TARBALL = "/tmp/etcd.tgz", ETCD_SHA256 = "{sha256(archive)}", KEEP_USERS = "debian"'
    )
    source = in_container(testbed, upload + BLOCK.replace("{ SUDO", f"{{ {variables}, SUDO"))
    require(sha256(archive) in source, source)
    return source


#: What Ubuntu's installer leaves: the build's key in its own user-data, and an administrator.
_LEFTOVERS = """
cat >/etc/cloud/cloud.cfg.d/99-installer.cfg <<END
datasource_list: [None]
datasource:
  None:
    userdata_raw: |
      #cloud-config
      ssh_authorized_keys: [$(cat /home/debian/.ssh/authorized_keys)]
END
useradd --create-home ops
echo '{}' | install -D --owner ops /dev/stdin /home/ops/.ssh/authorized_keys
echo 'ops ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers.d/90-cloud-init-users
"""


def with_leftovers(testbed: Testbed) -> str:
    """Seal an installer's leftovers, and renew as the seed's user and as the image's own."""
    with ContainerCluster(testbed, 1, install=INSTALL) as cluster:
        source = boot_build_machine(cluster)
        cluster.machines[0].sh(_LEFTOVERS.format(*cluster.spec["ssh_authorized_keys"]))
        block = BLOCK.replace("{ SUDO", '{ KEEP_USERS = "ops", SUDO')
        build(testbed, cluster.folder, "null", source, block)
        _boot_as_member(cluster)
        for user in ("debian", "ops"):
            cluster.spec["ssh"]["user"] = user
            cluster.imagegen("certs renew --ssh --yes")
            login = f"{user}@{source['ssh_host']}"
            require(not try_login(testbed, login, cluster.folder / "build-key"), login)
    return "both users renewed, and neither accepts the build's key"


def locked_out(testbed: Testbed) -> str:
    """Build as root on a machine without sudo, whose sshd admits only root."""
    limit = "/etc/ssh/sshd_config.d/10-limit.conf"
    with ContainerCluster(testbed, 1, no_power_cut="it never has a member") as cluster:
        address = boot_build_machine(cluster)["ssh_host"]
        cluster.machines[0].sh(_OPEN_ROOT.format(PASSWORD))
        cluster.machines[0].sh(f"dpkg --purge sudo; echo AllowUsers root >{limit}")
        source = {"ssh_host": address, "ssh_username": "root", "ssh_password": PASSWORD}
        output = build(testbed, cluster.folder, "null", source, BLOCK)
        require(set(re.findall(r"warning: (/\S+):", output)) == {limit, "/usr/bin/sudo"}, output)
    return "the build passed, and warned of both files"


SCENARIOS = [
    Scenarios(
        "packer",
        [CLOUD_TRIXIE],
        {
            "own-leftovers": with_leftovers,
            "own-locked-out": locked_out,
            "own-release": with_release,
            "own-root": lambda testbed: in_container(testbed, BLOCK, "root"),
        },
    ),
    Scenarios(
        "packer-installer", [CLOUD_TRIXIE], {"own-installer": from_installer}, NeedsVm.PACKER
    ),
    Scenarios(
        "packer",
        [CLOUD_TRIXIE, CLOUD_BOOKWORM],
        {"own-package": lambda testbed: in_container(testbed, BLOCK)},
    ),
]
