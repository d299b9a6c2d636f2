"""A company that issues the certificates which a spec imports."""

from datetime import UTC, datetime
from pathlib import Path

from imagegen.pki.pem import parse_private_key
from tests.conftest import NOW
from tests.pki.maker import CLIENT, Maker


def _format_pair(name: str) -> str:
    return f"{{certificate: {name}.pem, key: {name}-key.pem}}"


_MEMBERS = ", ".join(f"{name}: {{server: {_format_pair(name)}}}" for name in "abc")
IMPORTED_CA = f"pki: {{layout: lab, imports: {{ca: {_format_pair('ca')}}}}}\n"
IMPORTED_LEAVES = (
    "pki: {layout: lab, imports: {ca_certificate: ca.pem,"
    f" client: {_format_pair('client')}, members: {{{_MEMBERS}}}}}}}\n"
)


def _count_from_today(days: int) -> int:
    return (datetime.now(UTC) - NOW).days + days


def issue_ca(folder: Path, *, days: int) -> None:
    """Create the CA, or renew it with its key."""
    file = folder / "ca-key.pem"
    key = parse_private_key(file.read_text()) if file.exists() else None
    Maker(folder).certificate("ca", ca=True, key=key, days=_count_from_today(days))


def issue_leaves(folder: Path, *, days: int) -> None:
    """Issue certificates with new keys for the members a, b and c, and for imagegen."""
    maker, days = Maker(folder), _count_from_today(days)
    for number, name in enumerate("abc", 11):
        sans = (name, f"192.0.2.{number}", "127.0.0.1", "::1", "localhost")
        maker.member(name, sans=sans, common_name="member", days=days)
    maker.certificate("client", signer="ca", usages=(CLIENT,), days=days)
