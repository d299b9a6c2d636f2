"""What `imagegen status` says between a renewal in the store and its arrival on the machines."""

from imagegen.base.problems import Severity
from tests.operations.certs.years import RENEWAL, Years

SHORT_CA = "pki: {ca_days: 400, leaf_days: %d}\n"


def find(years: Years, where: str) -> dict[Severity, str]:
    return {item.severity: item.what for item in years.check_status() if item.where == where}


def test_a_renewed_ca_is_a_warning_until_each_member_has_it(tmp_path):
    years = Years(tmp_path, RENEWAL + SHORT_CA % 400)
    years.go_to(350)
    years.publish()
    years.go_to(386)
    for name in "abc":
        years.fetch(name)
    years.members["b"].started = years.now  # a reboot does not bring the CA
    years.run_scripts("a")
    for ca in ("client-ca", "peer-ca"):
        [(severity, message)] = find(years, ca).items()
        assert severity is Severity.WARNING
        assert "still using the old certificate" in message
        assert message.endswith(": b, c")

    years.run_scripts("bc")
    years.members["c"].is_on = False
    assert "could not be queried" in find(years, "peer-ca")[Severity.WARNING]
    years.members["c"].is_on = True
    assert not find(years, "client-ca")


def test_a_fetched_certificate_does_not_prove_a_new_ca(tmp_path):
    """A certificate that ends before the CA is replaced without the CA."""
    years = Years(tmp_path, RENEWAL + SHORT_CA % 90)
    for day in (70, 140, 210, 280, 350):
        years.go_to(day)
        years.publish()
        for name in "abc":
            years.fetch(name)
    years.go_to(386)
    years.members["a"].started = years.now
    findings = find(years, "client-ca")
    assert findings[Severity.WARNING].endswith(": b, c")
    assert "but may still be using" in findings[Severity.NOTE]


def test_members_have_a_day_to_fetch_their_certificates(tmp_path):
    years = Years(tmp_path)
    years.go_to(1040)
    years.publish()
    years.go_to(1040.9)
    [(severity, message)] = find(years, "a: server certificate").items()
    assert severity is Severity.NOTE
    assert "will fetch the new certificate by" in message
    years.go_to(1041.1)
    assert find(years, "a: server certificate").keys() == {Severity.WARNING}


def test_clients_are_warnings_even_after_they_have_expired(tmp_path):
    years = Years(tmp_path, "clients: [{name: app, days: 100}]\n")
    assert not years.check_status()
    years.go_to(80)
    assert "in 20 days" in find(years, "client app")[Severity.WARNING]
    years.go_to(101)
    assert "expired on" in find(years, "client app")[Severity.WARNING]
    years.publish()
    assert "not been distributed" in find(years, "client app")[Severity.WARNING]
    years.hand_out()
    assert not years.check_status()
