"""Start a lab from a cloud image, with the unedited spec of `init`."""

import sys
from pathlib import Path

from imagegen.lab.network import BRIDGE
from tests.harness.virtual.cluster import FIRST_BOOT
from tests.harness.virtual.host import install_packages
from tests.harness.virtual.testbed import Testbed

from ..drill import require

#: The lab gets another network than the suite's LAN, on which it finds the package source.
_COMMANDS = """
    ssh-keygen -q -t ed25519 -N '' -f key
    ssh-add -q key
    imagegen init --cluster demo --members 1 --first-address 10.250.0.11 --ssh-key key.pub \\
        --distribution "$DISTRIBUTION"
    imagegen lab up cluster.yaml --image "$IMAGE"
    trap 'imagegen lab down' EXIT
    imagegen lab status
    imagegen lab ssh debian@demo-1 'findmnt --bytes --noheadings --output SIZE /' >size
"""


def boot_lab(testbed: Testbed) -> str:
    """Run `imagegen lab up --image`, and check that the member has a disk of the usual size."""
    install_packages(("nftables", "passt", "procps"))
    image, folder = testbed.image, testbed.work / "lab-user"
    folder.mkdir()
    # The lab's forwarder needs a default route. It leads nowhere.
    testbed.network.lan.run_ip_commands([f"route replace default via 10.240.0.254 dev {BRIDGE}"])
    done = testbed.network.client(
        *("env", f"--chdir={folder}", f"PATH={Path(sys.executable).parent}:/usr/bin:/bin"),
        *(f"IMAGE={image.disk}", f"DISTRIBUTION={image.release.distribution}"),
        *("ssh-agent", "sh", "-ec", _COMMANDS),
        timeout=FIRST_BOOT,
    )
    require(done.returncode == 0, f"{done.stdout}{done.stderr}")
    size = int((folder / "size").read_text().split()[-1])
    require(size > 19 << 30, f"the root file system has {size:,} bytes")
    return "one healthy member"
