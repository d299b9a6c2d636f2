"""Test the checks of certificate settings."""

import pytest

from imagegen.base.problems import Severity
from tests.specification.specs import PLAIN, Fault, assert_reported, find_problems

FAULTS = {
    "short lifetime": Fault(
        PLAIN + "pki: {leaf_days: 1}\n",
        ("pki.leaf_days: ", "1 day ", "imagegen certs renew"),
        Severity.WARNING,
    ),
    "layout shared without allow_shared_key": Fault(
        PLAIN + "pki: {layout: shared}\n", ("pki.layout", "allow_shared_key: true")
    ),
    "allow_shared_key without layout shared": Fault(
        PLAIN + "pki: {allow_shared_key: true}\n", ("pki.allow_shared_key",)
    ),
    "certificate of an unknown member": Fault(
        PLAIN + "pki: {layout: lab, imports: {ca_certificate: ca.pem, members: {z: {server: "
        "{certificate: c.pem, key: k.pem}}}}}\n",
        ("pki.imports.members.z: ", "a, b, d"),
    ),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


def test_imports_are_not_checked_for_an_invalid_layout():
    [problem] = find_problems(PLAIN + "pki: {layout: labb, imports: {peer_ca_certificate: x}}\n")
    assert "did you mean lab?" in problem


def test_certificate_may_belong_to_a_member_with_an_invalid_name():
    credential = "{server: {certificate: c.pem, key: k.pem}}"
    [problem] = find_problems(
        PLAIN.replace("name: d", "name: D")
        + f"pki: {{layout: lab, imports: {{ca_certificate: ca.pem, members: {{a: {credential}, "
        f"b: {credential}, d: {credential}}}}}}}\n"
    )
    assert "members[2].name" in problem
