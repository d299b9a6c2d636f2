"""What `imagegen status` says between a renewal in the store and its arrival on the machines."""

from __future__ import annotations

from imagegen.base.problems import Severity
from tests.day2.years import RENEWAL, Site

SHORT_CA = "pki: {ca_days: 400, leaf_days: %d}\n"


def find(site: Site, where: str) -> dict[Severity, str]:
    return {item.severity: item.what for item in site.check_status() if item.where == where}


def test_a_renewed_ca_is_a_warning_until_each_member_has_it(tmp_path):
    site = Site(tmp_path, RENEWAL + SHORT_CA % 400)
    site.go_to(350)
    site.publish()
    site.go_to(386)
    for name in "abc":
        site.fetch(name)
    site.members["b"].started = site.now  # a reboot does not bring the CA
    site.run_scripts("a")
    for ca in ("client-ca", "peer-ca"):
        [(severity, message)] = find(site, ca).items()
        assert severity is Severity.WARNING
        assert "still use the earlier certificate" in message
        assert message.endswith(": b, c")

    site.run_scripts("bc")
    site.members["c"].is_on = False
    assert "could not be asked" in find(site, "peer-ca")[Severity.WARNING]
    site.members["c"].is_on = True
    assert not find(site, "client-ca")


def test_a_fetched_certificate_does_not_prove_a_new_ca(tmp_path):
    """A certificate that ends before the CA is replaced without the CA."""
    site = Site(tmp_path, RENEWAL + SHORT_CA % 90)
    for day in (70, 140, 210, 280, 350):
        site.go_to(day)
        site.publish()
        for name in "abc":
            site.fetch(name)
    site.go_to(386)
    site.members["a"].started = site.now
    findings = find(site, "client-ca")
    assert findings[Severity.WARNING].endswith(": b, c")
    assert "do not show whether" in findings[Severity.NOTE]


def test_members_have_a_day_to_fetch_their_certificates(tmp_path):
    site = Site(tmp_path)
    site.go_to(1040)
    site.publish()
    site.go_to(1040.9)
    [(severity, message)] = find(site, "a: server certificate").items()
    assert severity is Severity.NOTE
    assert "fetches the new one by" in message
    site.go_to(1041.1)
    assert find(site, "a: server certificate").keys() == {Severity.WARNING}


def test_clients_are_warnings_even_after_they_have_expired(tmp_path):
    site = Site(tmp_path, "clients: [{name: app, days: 100}]\n")
    assert not site.check_status()
    site.go_to(80)
    assert "in 20 days" in find(site, "client app")[Severity.WARNING]
    site.go_to(101)
    assert "expired on" in find(site, "client app")[Severity.WARNING]
    site.publish()
    assert "not handed out" in find(site, "client app")[Severity.WARNING]
    site.hand_out()
    assert not site.check_status()
