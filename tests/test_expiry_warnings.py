"""All warnings about expiring certificates begin the same number of days before expiry."""

from collections.abc import Callable, Iterator
from datetime import datetime, timedelta

import pytest
from cryptography import x509

from imagegen.base.problems import Problem
from imagegen.health.findings.certificates import warn_before_expiry
from imagegen.operations.certs.certificates import list_certificates
from imagegen.pki.certificate_rules import check_dates
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki
from imagegen.pki.pem import parse_certificates
from tests.conftest import NOW, make_cluster

DAY = timedelta(days=1)


@pytest.fixture(scope="module")
def pki() -> Pki:
    cluster = make_cluster("cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\n")
    return issue_pki(cluster, stored=None, now=NOW).pki


def check_imported(certificate: x509.Certificate, pki: Pki, now: datetime) -> Iterator[Problem]:
    return check_dates(certificate, now, "renew it")


def check_listed(certificate: x509.Certificate, pki: Pki, now: datetime) -> Iterator[Problem]:
    [listed] = [
        item for item in list_certificates(pki, now=now) if item.serial == certificate.serial_number
    ]
    return listed.find_problems()


def check_served(certificate: x509.Certificate, pki: Pki, now: datetime) -> Iterator[Problem]:
    return warn_before_expiry(now, "etcd-1", certificate, "renew it")


@pytest.mark.parametrize("check", [check_imported, check_listed, check_served])
def test_warnings_begin_60_days_before_expiry(
    check: Callable[..., Iterator[Problem]], pki: Pki
) -> None:
    [certificate] = parse_certificates(pki.members["a"].server.certificate_pem)
    end = certificate.not_valid_after_utc
    assert list(check(certificate, pki, end - 60 * DAY)) == []
    [problem] = check(certificate, pki, end - 60 * DAY + timedelta(seconds=1))
    assert f"{end:%Y-%m-%d}" in problem.what
    assert "59 days" in problem.what
