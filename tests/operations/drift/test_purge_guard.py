"""A member that has changed to a release gets the hooks for dpkg."""

from imagegen.documents import guest
from tests.harness.simulation.operator import APPLY, DIFF, SSH
from tests.helpers.command import append
from tests.helpers.releases import install_section


def test_a_member_at_risk_is_named_and_protected(simulated):
    simulated["b"].write(f"{guest.PACKAGE_INFO}.postrm", b"")
    simulated.imagegen(*DIFF)
    append(simulated.path, install_section("3.6.17"))
    simulated.imagegen("upgrade", *SSH)
    simulated["b"].server.locate(guest.PURGE_GUARD).unlink()
    assert "purge" in simulated.imagegen(*DIFF, status=2)
    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen(*DIFF)


def test_a_release_does_not_replace_the_owners_program(simulated):
    for path in (guest.EXISTING, "/usr/local/bin/etcdctl"):
        simulated["b"].write(path, b"")
    append(simulated.path, install_section("3.6.17"))
    assert "would replace /usr/local/bin/etcdctl" in simulated.imagegen("upgrade", *SSH, status=1)


def test_a_release_also_replaces_a_package_of_the_same_version(simulated):
    append(simulated.path, install_section(simulated["b"].server.version))
    simulated["b"].write(f"{guest.PACKAGE_INFO}.postrm", b"")
    assert "still runs from the package" in simulated.imagegen(*DIFF, status=2)
    simulated.imagegen("upgrade", *SSH)
    assert simulated["b"].server.locate(guest.ETCD_UNIT).exists()


def test_an_upgrade_records_its_releases_and_apply_holds_the_idle_package(simulated):
    server = simulated["b"].server
    packaged = server.version
    append(simulated.path, install_section("3.6.17"))
    simulated.imagegen("upgrade", *SSH)
    assert packaged in server.locate(guest.OWN_RELEASES).read_text().split()
    assert server.locate(guest.OWN_UNIT).exists()
    simulated["b"].write(f"{guest.PACKAGE_INFO}.prerm", b"")
    server.commands.clear()
    simulated.imagegen(*APPLY, *SSH)
    assert ("apt-mark", "hold", "etcd-server") in server.commands
