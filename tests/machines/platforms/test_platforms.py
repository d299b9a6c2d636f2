"""Test the parts of the platform boots that do not need a machine."""

from imagegen.targets.target import Proof, list_targets
from tests.conftest import ROOT
from tests.docs.pages import list_inline_code, read_section

from ..selection import select
from .libvirt import read_walkthrough


def test_only_targets_that_boot_are_called_booted() -> None:
    """Compare the manual's table with this suite. The other suites boot three more targets."""
    rows = [row for row in read_section("tested", "Targets").splitlines() if "| booted" in row]
    booted = set(list_inline_code("\n".join(rows)))
    assert booted == {name for name, t in list_targets().items() if t.proof is Proof.BOOTED}
    targets = {scenario.name for scenario in select("platforms")}
    assert booted == {*targets, "existing", "nocloud-dir", "nocloud-iso"} - {
        "incus",
        "incus-hosts",
        "incus-older",
        "lab",
        "libvirt-api",
        "libvirt-steps",
    }


def test_the_libvirt_page_needs_no_checkout() -> None:
    steps = read_walkthrough("debian-13", 3)
    assert steps.commands[0].startswith("imagegen init ")
    assert not [command for command in steps.commands if "examples/" in command]
    assert "libvirt-daemon-system" in steps.packages
    assert f"IMAGE=$PWD/{steps.image_name} " in "\n".join(steps.commands)
    assert steps.network == (ROOT / "examples/libvirt/network.xml").read_text()
