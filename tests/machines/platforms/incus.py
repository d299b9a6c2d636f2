"""Follow the printed steps for `incus` with a real daemon. Containers stand in for VMs."""

import json
import re
import shlex

import yaml

from imagegen.targets.target import load_target
from tests.conftest import ROOT
from tests.docs.pages import list_inline_code, list_shell_lines, read_section
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed
from tests.helpers.git import export

from ..drill import require
from .incus_host import run_daemon, run_host

_IN_INCUS = "its members are instances of Incus, which the harness cannot kill"
_READ_PID = "systemctl show --value --property=MainPID etcd"


def _run_on(cluster: ContainerCluster, name: str, script: str) -> str:
    return cluster.sh(f"incus exec {name} -- sh -ec {shlex.quote(script)}")


def _find_readable_keys(cluster: ContainerCluster, name: str) -> str:
    search = "grep -rls -D skip 'BEGIN.*PRIVATE KEY' /etc /run /tmp /var /usr/local || true"
    return _run_on(cluster, name, f"su nobody -s /bin/sh -c {shlex.quote(search)}")


def _type_commands(cluster: ContainerCluster, steps: str) -> None:
    """Run the printed commands. The operator's known hosts are in a file of the test."""
    script = "\n".join(re.findall(r"(?m)^ {7}(\S.*)", steps))
    cluster.sh(script.replace("ssh-keygen -R", "ssh-keygen -f known-hosts -R"))


def _start_with_init(cluster: ContainerCluster) -> None:
    distribution = cluster.spec["distribution"]
    options = f"--cluster demo --members 3 --distribution {distribution} --ssh-key key.pub"
    cluster.sh(f"rm cluster.yaml; imagegen init {options}")
    cluster.spec = yaml.safe_load((cluster.folder / "cluster.yaml").read_text())
    steps = cluster.imagegen("build --target incus")
    [setting] = re.findall("add '(.*)' to the spec", steps)
    cluster.spec |= yaml.safe_load(setting)
    cluster.imagegen("build --force")
    _type_commands(cluster, steps)


def _replace(cluster: ContainerCluster, name: str) -> None:
    cluster.sh(f"incus stop {name}")
    command = f"member replace cluster.yaml {name}"
    creation, removal = cluster.imagegen(command).split("run the same command again")
    _type_commands(cluster, creation)
    cluster.imagegen(f"{command} --wait 10m")
    _type_commands(cluster, removal.replace("--ssh", "--ssh --yes"))


def follow_steps(testbed: Testbed) -> str:
    """Form a cluster from the spec of `init`, renew, replace a member, and restart all."""
    names = ("demo-1", "demo-2", "demo-3")
    with ContainerCluster(testbed, 3, no_power_cut=_IN_INCUS) as cluster, run_daemon(cluster):
        _start_with_init(cluster)
        _run_on(cluster, "demo-1", "ls /var/lib/cloud/seed/*/user-data; ! command -v netplan")
        cluster.etcdctl("put before kept")
        cluster.imagegen("certs renew --ssh --yes")
        _replace(cluster, "demo-3")
        for event in ("true", f"incus restart {' '.join(names)}"):
            cluster.sh(event)
            cluster.wait_until_healthy()
            for name in names:
                require(not (files := _find_readable_keys(cluster, name)), f"{name}: {files}")
        require(cluster.etcdctl("get before --print-value-only") == "kept", "a write is lost")
    return "3 healthy after a renewal, a replacement and a restart; the keys are private"


def _replace_keys(cluster: ContainerCluster, delivery: list[str]) -> None:
    steps = read_section("certificate-repair", "2. Replace and revoke the member's keys")
    renew, revoke, _ = list_shell_lines(steps)
    for command, folder in ((renew, "/renew/"), (revoke, "/revoke/")):
        cluster.sh(command.removesuffix(" --ssh"))
        cluster.sh("\n".join(delivery).replace("/apply/", folder))
    cluster.wait_until_healthy()


def repair_older_member(testbed: Testbed) -> str:
    """Follow the upgrade page for a member of 0.8.0, which does not have an SSH server."""
    cluster = ContainerCluster(testbed, 1, no_power_cut=_IN_INCUS, targets=["incus"])
    with cluster, run_daemon(cluster):
        cluster.spec["members"][0] |= {"interface": "enp5s0", "mac": "52:54:00:f0:00:0b"}
        cluster.source = export("0.8.0", cluster.folder)
        _type_commands(cluster, steps := cluster.imagegen("build"))
        require(bool(_find_readable_keys(cluster, "demo-1")), "the image lacks the fault")
        process = _run_on(cluster, "demo-1", _READ_PID)
        cluster.source = ROOT
        section = read_section("changelog", "Members on Incus or LXD")
        apply, *delivery = list_shell_lines(section)
        cluster.sh("\n".join((apply, *delivery)))
        require(not (files := _find_readable_keys(cluster, "demo-1")), files)
        require(_run_on(cluster, "demo-1", _READ_PID) == process, "etcd has restarted")
        _replace_keys(cluster, delivery)
        retirement = list_inline_code(load_target("incus").retirement.replace("NAME", "demo-1"))
        cluster.sh("\n".join(("incus stop demo-1", *retirement)))
        cluster.sh(re.findall("IMAGE=.*", steps)[0])
    return "apply hid the keys, and etcd kept its PID; new keys and the retirement worked"


_FIRST_HOST, _SECOND_HOST = "127.0.0.1:8443", "127.0.0.1:8444"


def _join_hosts(cluster: ContainerCluster) -> None:
    cluster.sh(f"incus config set core.https_address {_FIRST_HOST}; incus cluster enable host1")
    token = cluster.sh("incus cluster add --quiet host2").strip()
    joining = {"enabled": True, "server_address": _SECOND_HOST, "cluster_token": token}
    (cluster.folder / "preseed").write_text(json.dumps({"cluster": joining}))
    cluster.sh("second admin init --preseed <preseed")


def use_two_hosts(testbed: Testbed) -> str:
    """Launch on the other host of a cluster, and then try to reuse the name while it is down."""
    settings = {"targets": ["incus"], "secrets": "split"}
    cluster = ContainerCluster(testbed, 1, no_power_cut="its member never starts", **settings)
    launch = "IMAGE=images:debian/13/cloud out/demo/members/demo-1/incus/launch"
    with cluster, run_daemon(cluster):
        with run_host(cluster, "second"):
            _join_hosts(cluster)
            for kind, disk in (("keys", None), ("data", load_target("incus").data_disk_device)):
                if disk:
                    cluster.sh(
                        "incus delete demo-1; incus storage volume delete default demo-1-keys"
                    )
                    cluster.spec["data_disk"] = {"device": disk}
                cluster.imagegen("build --force")
                # Incus finds the volume, but only a VM can use it.
                errors = cluster.try_sh(f"{launch} --target host2").stderr
                require("containers" in errors and "not found" not in errors, errors)
                volume = cluster.sh(f"incus storage volume show default demo-1-{kind}")
                require(yaml.safe_load(volume)["location"] == "host2", volume)
        errors = cluster.try_sh(f"{launch} --target host1").stderr
        require("while-an-incus-host-is-down" in errors, errors)
        renaming = cluster.try_sh("incus rename demo-1 demo-1-old")
        require(renaming.returncode != 0, "the manual says that Incus cannot do this")
    return "both volumes were on the instance's host; launch named the host that was down"
