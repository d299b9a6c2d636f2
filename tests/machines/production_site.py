"""What surrounds a cluster in production: S3, Prometheus, and a host that must stay outside."""

import json
import shlex
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import quote

import yaml

from imagegen.lab.network import BRIDGE
from tests.docs.pages import list_blocks, list_shell_lines, read_section
from tests.harness.virtual import power_cut
from tests.harness.virtual.container import INTERFACE, Container
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.network import HOST, end
from tests.harness.virtual.testbed import Testbed
from tests.helpers.s3_server import prepare_s3_server

from .drill import require
from .workstation import Workstation

S3, PROMETHEUS, OUTSIDER = f"{HOST}:7070", "10.240.0.5", "10.241.0.9"
ADDRESSES = {f"demo-{n}": f"10.240.0.1{n}" for n in (1, 2, 3)}
STEPS = read_section("production", "Go into production")


class ProductionSite:
    """The machines run until ``resources`` is closed."""

    def __init__(self, testbed: Testbed, resources: ExitStack) -> None:
        self.testbed, self._resources = testbed, resources
        self.storage = Path(tempfile.mkdtemp(prefix="s3-", dir=testbed.work))
        self.machines: dict[str, Container] = {}
        self._power: dict[str, ExitStack] = {}
        testbed.network.lan.run_ip_commands([f"address replace {OUTSIDER}/32 dev {BRIDGE}"])

    def power_off(self, name: str) -> None:
        self._power.pop(name, ExitStack()).close()

    def _power_on(self, name: str) -> ExitStack:
        self.power_off(name)
        self._power[name] = self._resources.enter_context(ExitStack())
        return self._power[name]

    def boot(self, seed: Path) -> None:
        """Start a new machine, which has the name of the seed's folder."""
        power = self._power_on(seed.name)
        self.machines[seed.name] = power.enter_context(self.testbed.container(seed))
        self.machines[seed.name].power_on()

    def end_with_power_cut(self, person: Workstation) -> None:
        """Kill the members, and check them with this person's store."""
        machines = [self.machines[name] for name in ADDRESSES]
        urls = [f"https://{address}:2379" for address in ADDRESSES.values()]
        power_cut.survive_power_cut(
            self.testbed.network, machines, person.folder / "pki/demo", urls
        )

    def start_s3(self, secret: str) -> None:
        """Restart the server. It accepts only this secret."""
        power, network = self._power_on("s3"), self.testbed.network
        command = prepare_s3_server(self.storage, S3, secret)
        power.callback(end, network.spawn(*command, log=self.storage / "log"))
        wait_for(lambda: self.can_connect(HOST, S3), what="S3", timeout=120)

    def boot_prometheus(self, *people: Workstation) -> None:
        """Start a machine with Debian's package, which does not know the cluster yet."""
        self.boot_plain("prometheus", PROMETHEUS, people, packages=["prometheus"])

    def boot_plain(
        self, name: str, address: str, people: Iterable[Workstation], **config: object
    ) -> None:
        """Start a machine that imagegen has not set up. ``config`` extends its cloud-config."""
        (seed := self.testbed.work / name).mkdir()
        config["ssh_authorized_keys"] = [person.public_key for person in people]
        routes = [{"to": f"{OUTSIDER}/32", "via": HOST}]
        nics = {INTERFACE: {"addresses": [f"{address}/24"], "routes": routes}}
        (seed / "user-data").write_text(f"#cloud-config\n{json.dumps(config)}")
        (seed / "meta-data").write_text(f"instance-id: one\nlocal-hostname: {name}\n")
        (seed / "network-config").write_text(json.dumps({"version": 2, "ethernets": nics}))
        self.boot(seed)

    def install_monitoring(self, person: Workstation) -> None:
        """Take the page's step for Prometheus, which ends with its restart."""
        server, path = self.machines["prometheus"], "/etc/prometheus/prometheus.yml"
        server.wait_for_success("systemctl is-active prometheus")
        config = yaml.safe_load(server.sh(f"cat {path}"))
        config |= yaml.safe_load(dict(list_blocks(STEPS))["yaml"])
        server.sh(f"echo {shlex.quote(json.dumps(config))} >{path}")
        copy, *on_server = list(list_shell_lines(STEPS))[-3:]
        person.type(copy, *(f"ssh debian@{PROMETHEUS} {shlex.quote(line)}" for line in on_server))

    def query(self, expression: str) -> list[dict]:
        """Ask Prometheus. The answer is empty while it starts."""
        url = f"http://{PROMETHEUS}:9090/api/v1/query?query={quote(expression)}"
        done = self.testbed.network.client("curl", "--silent", "--fail", "--noproxy", "*", url)
        return [] if done.returncode else json.loads(done.stdout)["data"]["result"]

    def can_connect(self, source: str, destination: str) -> bool:
        host, port = destination.split(":")
        code = f"import socket; socket.create_connection(('{host}', {port}), 2, ('{source}', 0))"
        return self.testbed.network.client("python3", "-c", code).returncode == 0

    def check_monitoring(self) -> None:
        """Restart Prometheus, because its open connections would survive a wrong firewall."""
        since = self.machines["prometheus"].sh("systemctl restart prometheus; date +%s").strip()
        targets = f'up{{cluster="demo"}} == 1 and timestamp(up) > {since} + 1'
        wait_for(lambda: len(self.query(targets)) == 6, what="all targets are up", timeout=300)
        for evidence in (
            f"timestamp(imagegen_built_round_trip_limit_seconds) > {since}",
            "imagegen_backup_proven_timestamp_seconds",
        ):
            wait_for(lambda e=evidence: bool(self.query(e)), what=evidence, timeout=300)
        alerts = self.query('ALERTS{alertstate="firing"}')
        require(not alerts, f"{alerts}")

    def check_firewalls(self) -> None:
        for address in ADDRESSES.values():
            ports = [
                p for p in (22, 2379, 2380, 9100) if self.can_connect(OUTSIDER, f"{address}:{p}")
            ]
            require(ports == [22], f"an outsider reaches these ports of {address}: {ports}")
