"""Give each scenario a cloud of its own."""

from collections.abc import Callable
from functools import partial

from tests.harness.virtual.host import install_packages
from tests.harness.virtual.testbed import Testbed

from ..selection import CLOUD_TRIXIE, Scenarios
from .attempts import repeat_with_other_settings, use_foreign_network
from .cloud import Cloud
from .members import run_cluster
from .terraform import rename_network


def _run(scenario: Callable[[Cloud], str], testbed: Testbed) -> str:
    install_packages(("libarchive-tools", "openssh-client"))
    with Cloud(testbed) as cloud:
        return scenario(cloud)


SCENARIOS = [
    Scenarios(
        "openstack",
        [CLOUD_TRIXIE],
        {
            "cluster": partial(_run, run_cluster),
            "other-settings": partial(_run, repeat_with_other_settings),
            "foreign-network": partial(_run, use_foreign_network),
            "renamed-network": partial(_run, rename_network),
        },
    )
]
