"""imagegen's parser reads a rule as the parser of the real ufw does. No rule is added."""

import json
import shlex
import subprocess
from ipaddress import ip_address

import pytest

from imagegen.site_checks.ufw import Effect, Exit, Opening, RejectedRule, read_commands
from tests.conftest import require_program

pytestmark = pytest.mark.programs

PEER, PORT = "10.240.0.12", 2380
#: Prints the direction in which a rule admits the peer and the port, "closed", or "rejected".
JUDGE = f"""
import gettext, ipaddress, json, sys
gettext.install("ufw")
import ufw.frontend
try:
    rule = ufw.frontend.parse_command(json.loads(sys.argv[1])).data["rule"]
    rule.normalize()
    rule.verify("v4")
except (ValueError, SystemExit, ufw.common.UFWError):
    sys.exit("rejected")
ends = (part.split(":") for part in rule.dport.replace("any", "1:65535").split(","))
other = ipaddress.ip_network(rule.dst if rule.direction == "out" else rule.src)
is_open = (
    rule.action == "allow" and rule.protocol in ("tcp", "any")
    and "lo" not in (rule.interface_in, rule.interface_out)
    and ipaddress.ip_address("{PEER}") in other
    and any(int(pair[0]) <= {PORT} <= int(pair[-1]) for pair in ends)
)
sys.exit(rule.direction if is_open else "closed")
"""


@pytest.mark.parametrize(
    "rule",
    [
        "allow from 10.240.0.0/24 to any port 2379:2381 proto tcp",
        "allow 2000:3000/tcp",
        "allow 2380/udp",
        "deny 2380",
        "allow ssh",
        "allow in on lo",
        "allow in on eth0",
        "allow in on eth0 to any port 2379,2380 proto tcp",
        "allow in on eth0 2379,2380/tcp",
        "allow in on eth0 2380",
        "allow in 2380",
        "allow 2379,2380/tcp from 10.240.0.0/24",
        "allow 2380 comment 'etcd ports'",
        'allow 2380 comment "etcd\'s ports"',
        "allow out 53",
        "allow out ntp",
        "allow out domain",
        "allow out 2380/tcp",
        "allow out on lo",
        "allow out on eth0",
        "allow out on eth0 2380",
        "allow out proto tcp to 10.240.0.0/24 port 2379,2380",
        "allow out proto tcp to 10.9.0.0/24 port 2379,2380",
        "allow out from 10.9.0.1 to any port 2380",
    ],
)
def test_a_rule_has_the_effect_that_ufw_gives_it(rule):
    require_program("ufw")
    arguments = json.dumps(["ufw", *shlex.split(rule)])
    judge = ("/usr/bin/python3", "-B", "-c", JUDGE, arguments)
    done = subprocess.run(judge, capture_output=True, text=True, check=False)
    [command] = read_commands(f"ufw {rule}")
    assert command is not Effect.UNKNOWN
    opening, direction = (command.opening, "out") if isinstance(command, Exit) else (command, "in")
    effect = "rejected" if isinstance(command, RejectedRule) else "closed"
    if isinstance(opening, Opening) and opening.has_port(PORT) and opening.admits(ip_address(PEER)):
        effect = direction
    assert effect == done.stderr.split()[-1]
