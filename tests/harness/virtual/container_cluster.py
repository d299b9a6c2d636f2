"""An operator's directory, and a container for each member of its spec."""

import json
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Self

from imagegen.cluster.cluster import format_url_host
from imagegen.store.store import Store
from tests.conftest import ROOT
from tests.harness.virtual import power_cut
from tests.harness.virtual.container import INTERFACE, Container
from tests.harness.virtual.host import BootError
from tests.harness.virtual.testbed import Testbed
from tests.machines.logins import prepare_ssh

#: The guests print a line from this file at each login.
_LOGIN_FILE = "/etc/bash.bashrc"


class ContainerCluster:
    """The machines run while this context is open. Each command gets the present ``spec``.

    The context ends with a power cut. ``no_power_cut`` is the reason why a scenario cannot end so.
    """

    def __init__(
        self, testbed: Testbed, members: int, *, no_power_cut: str = "", **settings: object
    ) -> None:
        self._no_power_cut = no_power_cut
        self.testbed, self.folder = testbed, Path(tempfile.mkdtemp(dir=testbed.work))
        self.spec: dict[str, Any] = {
            "cluster": "demo",
            "distribution": testbed.image.release.distribution,
            "members": [
                {"name": f"demo-{n}", "address": f"10.240.0.1{n}", "interface": INTERFACE}
                for n in range(1, members + 1)
            ],
            "network": {"prefix": 24},
            "ssh_authorized_keys": [prepare_ssh(self.folder)],
            "ssh": {"user": "debian"},
            **settings,
        }
        #: The source of the imagegen that the operator uses.
        self.source = ROOT
        self.machines: list[Container] = []
        self._power = ExitStack()
        self._switches: dict[Container, ExitStack] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        with self._power:
            if not (failure or self._no_power_cut):
                self.survive_power_cut()

    def survive_power_cut(self) -> None:
        """Cut the power of all machines once they have booted, and check the members."""
        self.wait_for_boots()
        network, urls = self.testbed.network, self.list_client_urls()
        power_cut.survive_power_cut(network, self.machines, self.folder / "pki/demo", urls)

    def list_client_urls(self) -> list[str]:
        """Return the URLs of the members that the cluster has, which the spec may not show."""
        record = Store(self.folder / "pki", "demo").load_existing().record
        port = self.spec.get("etcd", {}).get("client_port", 2379)
        members = (item for item in self.spec["members"] if item["name"] in record.current_members)
        addresses = (ip_address(item.get("client_address", item["address"])) for item in members)
        return [f"https://{format_url_host(address)}:{port}" for address in addresses]

    def get_seed(self, name: str) -> Path:
        """Return the folder with a member's documents."""
        return self.folder / "out/demo/members" / name

    def boot(self, seed: Path, **disk: Any) -> Container:
        """Start a new machine; ``disk`` has further arguments of `Testbed.container`."""
        power = self._power.enter_context(ExitStack())
        machine = power.enter_context(self.testbed.container(seed, **disk))
        machine.power_on()
        self.machines.append(machine)
        self._switches[machine] = power
        return machine

    def discard(self, machine: Container) -> None:
        """Kill a machine, and delete its disks, so that another one can take its name."""
        self.machines.remove(machine)
        self._switches.pop(machine).close()

    def build_and_boot(self) -> None:
        """Start a new machine for each member."""
        self.imagegen("build")
        for member in self.spec["members"]:
            self.boot(self.get_seed(member["name"]), data_disk="data_disk" in self.spec)

    def boot_existing(self) -> None:
        """Start machines that imagegen has not set up, and change the spec to that target."""
        login = {"ssh_authorized_keys": self.spec.pop("ssh_authorized_keys")}
        del self.spec["network"]
        self.spec["targets"] = ["existing"]
        for member in self.spec["members"]:
            nics = {member.pop("interface"): {"addresses": [f"{member['address']}/24"]}}
            (seed := self.folder / member["name"]).mkdir()
            (seed / "user-data").write_text(f"#cloud-config\n{json.dumps(login)}")
            (seed / "meta-data").write_text("instance-id: rented\nlocal-hostname: rented\n")
            (seed / "network-config").write_text(json.dumps({"version": 2, "ethernets": nics}))
            self.boot(seed)
        self.wait_for_boots()

    def reboot(self, *, with_new_seeds: bool = False) -> None:
        """Reboot all machines, and wait for their login prompts."""
        with ExitStack() as reboots:
            for machine in self.machines:
                if with_new_seeds:
                    machine.add_seed(self.get_seed(machine.name))
                reboots.enter_context(machine.rebooting())
        # A new run of cloud-init creates new host keys.
        (self.folder / "known-hosts").unlink(missing_ok=True)

    def reboot_with(self, seed: Path | None, index: int = 0) -> None:
        """Reboot one machine, optionally with any other seed, and wait for its login prompt."""
        machine = self.machines[index]
        if seed:
            machine.add_seed(seed)
        machine.reboot()
        (self.folder / "known-hosts").unlink(missing_ok=True)

    def wait_until_healthy(self) -> None:
        """Wait for etcd, and for the rest of each machine's boot."""
        self.imagegen("status --wait 5m")
        self.wait_for_boots()

    def wait_for_boots(self) -> None:
        """Wait until each machine has finished its boot."""
        # After a logout, systemd can keep the job that stops the user's slice until the next login.
        jobs = "systemctl list-jobs --no-legend | grep -v 'user-[0-9]*.slice'"
        for machine in self.machines:
            machine.wait_for_success(f"! {jobs} && ! systemctl is-active imagegen-firstboot")

    def try_sh(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run the operator's shell commands on the LAN."""
        (self.folder / "cluster.yaml").write_text(json.dumps(self.spec))
        prepare = 'cd "$0"; PATH=$0:$PATH; imagegen() { "$PYTHON" -m imagegen "$@"; }'
        variables = (f"PYTHON={sys.executable}", f"PYTHONPATH={self.source}")
        shell = ("sh", "-ec", f"{prepare}\n{script}", str(self.folder))
        # Released versions take a login's output for data, so their users had silent logins.
        is_old_login = self.source != ROOT and "--ssh" in script
        with self._silence_logins() if is_old_login else nullcontext():
            return self.testbed.network.client("env", *variables, *shell, timeout=1200)

    @contextmanager
    def _silence_logins(self) -> Iterator[None]:
        with ExitStack() as after:
            for machine in self.machines:
                machine.sh(f"mount --bind /dev/null {_LOGIN_FILE}")
                after.callback(machine.sh, f"umount {_LOGIN_FILE}")
            yield

    def sh(self, script: str) -> str:
        """Run commands that must succeed, and return their output."""
        done = self.try_sh(script)
        if done.returncode:
            consoles = "\n".join(machine.read_console()[-2000:] for machine in self.machines)
            raise BootError(f"{script}: {done.stdout}{done.stderr}\n{consoles}")
        return done.stdout

    def type_on(self, name: str, command: str, stdin: str = "/dev/null") -> str:
        """Run a command on a member as the image's user, who has logged in over SSH."""
        [address] = (member["address"] for member in self.spec["members"] if member["name"] == name)
        login = f"ssh -o ConnectionAttempts=60 {self.spec['ssh']['user']}@{address}"
        return self.sh(f"{login} {shlex.quote(command)} <{stdin}")

    def imagegen(self, arguments: str) -> str:
        """Run a command of imagegen that must succeed."""
        return self.sh(f"imagegen {arguments}")

    def etcdctl(self, arguments: str) -> str:
        """Run etcdctl with the client files of the build."""
        return self.sh(f"cd out/demo/client; set -a; . ./etcdctl.env; etcdctl {arguments}").strip()
