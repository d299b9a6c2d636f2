"""Skip tests of the lab if this user cannot create its network."""

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.lab.network import require_tun_device
from tests.conftest import require_namespace, require_program


def require_lab_network() -> None:
    """Skip the test without the programs, namespaces and device for the network of a lab."""
    for program in ("ip", "nsenter", "setpriv"):
        require_program(program)
    require_namespace("--user", "--map-root-user", "--net")
    try:
        require_tun_device()
    except ImagegenError as error:
        pytest.skip(str(error))
