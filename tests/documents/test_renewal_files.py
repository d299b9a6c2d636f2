"""The configuration of the members' timer for certificates."""

import pytest

from imagegen.documents import guest
from tests.documents.rendered import files_in
from tests.harness.simulation.operator import BUILD, add_backups
from tests.helpers.command import append


@pytest.mark.parametrize("renewal", ["{}", "{url: 'https://pki.example.org/'}"])
def test_only_a_timer_that_fetches_gets_the_certificate_for_backups(simulated, renewal):
    add_backups(simulated)
    append(simulated.path, f"renewal: {renewal}\n")
    simulated.imagegen(*BUILD)
    files = files_in((simulated.output / "members/a/user-data").read_text())
    assert (guest.BACKUP_CERTIFICATE in files[guest.RENEWAL_CONFIG]["content"]) == (
        "url" in renewal
    )
