"""Run commands beside govmomi's simulator of vCenter."""

from pathlib import Path

from tests.conftest import EXAMPLES, require_program
from tests.targets.isolation import run_isolated

TEMPLATE, COMPUTE, DATASTORE = "DC0_C0_RP0_VM0", "DC0_C0", "LocalDS_1"
START = """
    ip link set lo up
    ip address add 192.0.2.1/32 dev lo  # Packer needs an address for its web server
    export TMPDIR=$PWD
    vcsim >vcsim.log &
    trap "kill $!" EXIT
    until [ -s vcsim.log ]; do kill -0 $!; sleep 0.1; done
    export GOVC_URL=https://user:pass@127.0.0.1 GOVC_INSECURE=1
"""
#: Calls the example program, without its spec and vCenter's CA.
EXAMPLE = (
    f"env VSPHERE_USER=user VSPHERE_PASSWORD=pass python '{EXAMPLES}/api/create_on_vsphere.py'"
    f" --hosts {COMPUTE}_H0 {COMPUTE}_H1 {COMPUTE}_H2 --vcenter 127.0.0.1 --datacenter DC0"
    f" --datastore {DATASTORE} --template {TEMPLATE}"
)


def run_with_vcenter(folder: Path, *commands: str, **variables: str) -> None:
    for program in ("govc", "vcsim"):
        require_program(program)
    done = run_isolated(folder, "bash", "-euxc", "\n".join((START, *commands)), **variables)
    assert done.returncode == 0, done.stdout + done.stderr
