"""Test the public keys of APT sources."""

import pytest

from imagegen.base.problems import Severity
from imagegen.specification.openpgp import normalize_public_keys
from imagegen.specification.read import parse_spec
from tests.helpers.openpgp import PUBLIC_KEY as KEY
from tests.specification.specs import PLAIN, Fault, assert_reported, find_problems

#: An RSA key with 1024 bits.
SHORT_KEY = """\
-----BEGIN PGP PUBLIC KEY BLOCK-----

mI0EayrIOgEEAMiyDBYDZ7vj9jtxkE17zY4JH5QgrDaXGBm7TgMDnDPQmoIQmvo9
/snS7SY10ATLSRGj3OFz85+fRh/4VnzxM9t+k/rmY3A8w3J+VrDgVjgR9fyNTtSD
WjpJV/5uChmv2biNF8rIF2y+udZp9Mi9xPzQFkGz3+fk78AKqhorj085ABEBAAG0
EnNtYWxsQGNvcnAuZXhhbXBsZYjOBBMBCgA4FiEEDPx9jJJ/hG+irP27qN0hLGSU
k9AFAmsqyDoCGwMFCwkIBwIGFQoJCAsCBBYCAwECHgECF4AACgkQqN0hLGSUk9AH
xQP8DRxd9z0pR3QO7N5t9RalGs5AMp+2H6J7x5H/XGxDR+icRAdtVipdj5KvZEAW
p0AW2AZrhVPjYUCB4RuaZvtf3H1actppfHyifqW0dHHcSLZofl2DxnbwCJrdu45i
lN6EB2EzABgDADsr1+71Rb4j7wVEP2l0AgMfQ3SC9MQ+Ofs=
=r6D2
-----END PGP PUBLIC KEY BLOCK-----
"""
#: A key that is certified with SHA-1.
SHA1_KEY = """\
-----BEGIN PGP PUBLIC KEY BLOCK-----

mQENBGsqyDoBCADfWBsn84wJSSjm6rBG18LY6aHhDyygEQ5I2A+J3uUvxKyghM/T
ROWToJ8DB5rouhjDknnkQlfAguQJbzSwpnvRjH/tXrB0nfo62T3OA0lpjnWLEsz4
07oo9QsmZmDbUO7YkPdT1lLSFU1h3Kds7do3Lx864vQfNAkM5PSIbT6Jnjumh3Ek
4JEP/zlJ6yYb8VNsJfqw+Z5gR1uKbzS0hctqNSt/aEzHcGpiCKaxL8RlVdWt/sVw
yh/vCIxbnhvAwZ+91hjTb32WhzJoTE/WBMhK9j8TcyAnCr+7tKpbs2qKd11s1Lqk
L63BoFAIEsECFmH/vSvjOY+FrGFVkdo7FMetABEBAAG0EG9sZEBjb3JwLmV4YW1w
bGWJAU4EEwECADgWIQQNtAr3gCfyzgZqELqN5RIKoD0G6gUCayrIOgIbAwULCQgH
AgYVCgkICwIEFgIDAQIeAQIXgAAKCRCN5RIKoD0G6vtEB/9uFXOSfnLwuthYcgkW
Xsu+wvuri5Af+6Nu4hw02ii4HF/ISQDWX0dSyvaZ2VJCu+0oAB+UXSnkpqdBIrU4
+iOlRfAuI9bvl7k/JbjCtVoDm/Kx/h07RsY5Zj5d3NQXy7dxwf0ZLXeeHFVC4HJn
3iFWp90IMbK+k4tjn/hkPR30dHbu+lFLioKIslg3WIEz84rt+uVcho9X7fcRaAvu
s/v49LeqgW+xJVqY0CaTVkIM0QEh0GzwJx19tVD22iyeBHJKL1v5ynyPWMWOQ/Vc
sxfJv3nCQ9jC17ABWsEqCYyytVCmMTsRYn4330kFFA0SjgNtFv7lOLL9p+bEZ3Rs
1e+k
=sM4q
-----END PGP PUBLIC KEY BLOCK-----
"""
BEGIN, _, BODY = KEY.partition("\n\n")

#: Damaged copies of the key that apt in Debian 12 cannot read.
COPIES = {
    "spaces in the empty line": KEY.replace("\n\n", "\n  \n"),
    "no empty line": KEY.replace("\n\n", "\n"),
    "no empty line after headers": f"{BEGIN}\nVersion: GnuPG v2\n{BODY}",
    "Windows line ends": KEY.replace("\n", "\r\n"),
    "spaces at line ends": KEY.replace("\n", " \n"),
    "indentation": KEY.replace("\n", "\n  "),
    "one line": KEY.replace("\n", " "),
    "one line without spaces": KEY.replace("\n", ""),
    "text before the key": f"pub ed25519\n{KEY.replace('--BEGIN', '--BEGIN')}",
}


@pytest.mark.parametrize("name", COPIES)
def test_copied_key_is_repaired(name):
    assert normalize_public_keys(COPIES[name]) == KEY


def test_readable_keys_are_not_changed():
    """A rebuild writes the same bytes."""
    for text in (KEY, f"{BEGIN}\nComment: mine\n\n{BODY}", SHORT_KEY + KEY):
        assert normalize_public_keys(text) == text


def add_source(key: str, more: str = "") -> str:
    """Return a spec with a source that is signed with the key."""
    lines = "".join(f"          {line}\n" for line in key.splitlines())
    return f"""{PLAIN}{more}
install:
  apt:
    sources:
      - name: x
        uri: http://10.0.0.9/x
        suite: x
        components: [main]
        key: |
{lines}"""


FAULTS = {
    "changed letter": Fault(add_source(KEY.replace("mDME", "mDMF")), (".key: ", "checksum")),
    "missing end": Fault(
        add_source(KEY.replace(BODY, BODY[65:])), ("install.apt.sources[0].key: ", "damaged")
    ),
    "no key": Fault(add_source(f"{BEGIN}\n\n{BODY[-34:]}"), ("install.apt.sources[0].key: ",)),
    "weak key": Fault(
        add_source(SHORT_KEY, "distribution: debian-13\n"),
        ("install.apt.sources[0].key: ", "Debian 13", "SHA-1"),
        Severity.WARNING,
    ),
    "weak certification": Fault(
        add_source(SHA1_KEY, "distribution: debian-13\n"),
        ("install.apt.sources[0].key: ", "Debian 13"),
        Severity.WARNING,
    ),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


@pytest.mark.parametrize(
    ("key", "distribution"),
    [(KEY, "debian-13"), (SHORT_KEY + KEY, "debian-13"), (SHORT_KEY, "debian-12")],
)
def test_usable_keys_are_accepted(key, distribution):
    text = add_source(key, f"distribution: {distribution}\n")
    assert find_problems(text) == []
    assert parse_spec(text, source="c.yaml")[0].install.apt.sources[0].key == key
