"""Find a member that the others would reject at its next connection.

etcd keeps its open connections, so such a cluster looks healthy until a restart.
"""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address

from imagegen.health.renewal_advice import is_member_imported
from imagegen.on_member.common.hazards import ALLOWED_NAME, allows_name
from imagegen.operations.drift.difference import Difference, DifferenceKind, MemberPair
from imagegen.operations.drift.reports import MemberState
from imagegen.pki.pem import get_common_name, get_sans
from imagegen.specification.outcomes import Outcome

_RENEW = f"Then run: {Outcome.RENEW.remedy}"


def find_rejections(pair: MemberPair, states: Mapping[str, MemberState]) -> Iterator[Difference]:
    """Report a common name or a source address for which other members reject this one."""
    path = pair.sources.cluster.credential_paths.peer
    if not (chain := pair.state.read_certificates(path)):
        return
    others = {name: state for name, state in states.items() if name != pair.sources.member.name}
    name = get_common_name(chain[0])
    rules = {other: _read_present_settings(state) for other, state in others.items()}
    if rejecting := [other for other in others if not allows_name(rules[other], name)]:
        allowed = rules[rejecting[0]][ALLOWED_NAME]
        what = (
            f"has the common name {name!r}, but other members accept only {allowed!r}, so they"
            " would reject this member after a restart"
        )
        remedy = (
            f"undo the edit of `pki`, or put certificates with the common name {allowed!r} for the"
            f" members' present keys into `pki.imports`. {_RENEW}"
        )
        yield pair.differ(DifferenceKind.REJECTED, path, what, remedy)
        return
    for other, link in pair.state.report["links"].items():
        if link["is_cut_off"] and other in others and others[other].report["etcd"]:
            is_listed = ip_address(link["source"]) in get_sans(chain[0])
            yield _describe_cut(pair, path, other, "" if is_listed else link["source"])
            return


def _read_present_settings(state: MemberState) -> Mapping[str, str]:
    etcd = state.report["etcd"]
    return etcd["settings"] if etcd else state.settings


def _describe_cut(pair: MemberPair, path: str, peer: str, missing_source: str) -> Difference:
    member = pair.sources.member
    if not missing_source:
        what = f"is rejected by {peer} at each new connection, as after a restart"
        remedy = (
            f"find the reason with `journalctl --unit=etcd` on {peer}. If it names an address, add"
            f" that to `extra_addresses` of {member.name}. {_RENEW}"
        )
        return pair.differ(DifferenceKind.REJECTED, path, what, remedy)
    what = (
        f"lacks {missing_source}, from which this member connects, so other members would reject it"
        " after a restart"
    )
    addresses = dict.fromkeys((*map(str, member.plan.extra_addresses), missing_source))
    listed = ", ".join(f'"{address}"' for address in addresses)
    step = f"set `extra_addresses: [{listed}]` for {member.name}"
    if is_member_imported(pair.sources.cluster.spec, member.name):
        step += ", and import a certificate with that address for its present key"
    return pair.differ(DifferenceKind.REJECTED, path, what, f"{step}. {_RENEW}")
