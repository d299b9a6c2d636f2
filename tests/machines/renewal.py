"""Let a member renew its certificates from a web server."""

import json

from tests.harness.virtual.network import WebServer
from tests.harness.virtual.testbed import Testbed

from . import drill
from .drill import require
from .selection import BOOKWORM, TRIXIE, Scenarios

_STATE = "/var/lib/imagegen-renewal/schedule.json"


def fetched(testbed: Testbed) -> str:
    """Publish new certificates, and let the member's unit install them at the chosen time."""
    folder = testbed.work / "published"
    folder.mkdir()
    spec = testbed.example(1, renewal={"url": "http://10.240.0.1:8081"})
    output = testbed.build("fetched", spec)
    with (
        WebServer(testbed.network, folder, testbed.work / "published.log", port=8081),
        testbed.cluster(output) as cluster,
    ):
        (member,) = cluster.members
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        timers = member.sh("systemctl list-timers")
        require("imagegen-renewal.timer" in timers, timers)
        started = member.sh("systemctl show --property=MainPID etcd")
        cluster.imagegen("certs", "renew", "spec.yaml", "--before=2000", f"--publish={folder}")
        [published] = folder.glob(f"*/members/{member.name}/*.pem")
        member.sh("systemctl start imagegen-renewal")
        [(name, (digest, start, _))] = json.loads(member.sh(f"cat {_STATE}")).items()
        require(start > 0, "no time was chosen")
        # Instead of a day, wait for nothing.
        schedule = json.dumps({name: [digest, 0, ""]})
        member.sh(f"echo '{schedule}' >{_STATE}; systemctl start imagegen-renewal")
        installed = member.sh("cat /etc/etcd/kubernetes.pem")
        require(installed == published.read_text(), member.sh("journalctl -u imagegen-renewal"))
        require(started == member.sh("systemctl show --property=MainPID etcd"), "etcd restarted")
        drill.check_membership(cluster)
    return "the member installed a published certificate"


SCENARIOS = [Scenarios("scenarios", [TRIXIE, BOOKWORM], {"fetched": fetched})]
