"""A rotation of the clients' CA does not lock out the members' own backups."""

import pytest

from imagegen.documents import guest
from tests.harness.simulation.operator import APPLY, RENEW, SSH, add_backups, read_pki

ROTATE = ("certs", "rotate-ca", "cluster.yaml")


@pytest.mark.slow
@pytest.mark.parametrize("has_new_key", [False, True])
def test_step_2_installs_the_certificate_of_the_client_for_backups(simulated, has_new_key):
    add_backups(simulated)
    simulated.imagegen(*APPLY, *SSH)
    if has_new_key:
        simulated.imagegen(*RENEW, "--client", "app", "--new-keys")
    simulated.imagegen(*ROTATE, "--client", *SSH)
    simulated.imagegen(*ROTATE, "--next")
    assert bool([*simulated.folder.glob("out/*/rotate-ca/*/backup-*")]) is has_new_key
    simulated.imagegen(*ROTATE, *SSH)
    client = read_pki(simulated).clients["app"]
    for name in simulated.names:
        locate = simulated[name].server.locate
        assert locate(guest.BACKUP_CERTIFICATE).read_text() == client.certificate_pem
        assert locate(guest.BACKUP_KEY).read_text() == client.key_pem
