"""Clients keep the whole chain when the operator shortens the file of an imported CA."""

import pytest

from imagegen.pki.model import CertificateAuthority
from imagegen.pki.trust import keep_trust, warn_of_trusted_issuers
from tests.pki.chains import ca_true, make

ROOT = make("root", None, ca_true())
MIDDLE = make("middle", ROOT, ca_true())
ISSUING = make("issuing", MIDDLE, ca_true())


def make_authority(trusted, issuers=()):
    trusted_pem, issuers_pem = ("".join(ca.pem for ca in cas) for cas in (trusted, issuers))
    return CertificateAuthority(
        name="ca", certificate_pem=trusted_pem, issuers_pem=issuers_pem, key_pem="a key"
    )


@pytest.mark.parametrize("issuers", [[], [MIDDLE], [MIDDLE, ROOT]], ids=len)
def test_members_stop_trusting_the_issuers_that_were_removed(issuers):
    kept = keep_trust(make_authority([ISSUING]), make_authority([ISSUING, *issuers]))
    assert kept == make_authority([ISSUING], issuers)


def test_trusted_issuers_keep_their_order_and_cause_a_warning():
    imported, stored = (
        make_authority([ISSUING], [MIDDLE, ROOT]),
        make_authority([ISSUING, ROOT, MIDDLE]),
    )
    assert keep_trust(imported, stored) == stored
    assert len(list(warn_of_trusted_issuers(stored, imported))) == 2


def test_a_root_that_is_missing_from_the_file_comes_from_the_store():
    stored = make_authority([ISSUING], [MIDDLE, ROOT])
    assert keep_trust(make_authority([ISSUING], [MIDDLE]), stored) == stored
