"""Compare the store with the survivors of a cluster, before a new cluster takes over their data.

The new members get their CRLs and keys from the store. An old copy would undo revocations.
"""

import base64
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from cryptography import x509

from imagegen.base.problems import Problem
from imagegen.client.client import CallerFactory
from imagegen.health.machine_check import MachineFacts, MemberStamp, compose_machine_check
from imagegen.health.old_store import Traces, judge_store, list_unknown_serials
from imagegen.session.rescues import Rescue, read_rescue
from imagegen.session.session import Session


def compare_with_survivors(
    session: Session, snapshot: Path, who: CallerFactory | None
) -> list[Problem]:
    """Return the signs of an old store: from a rescue, and from machines if ``who`` may log in."""
    spec, store = session.spec, session.store
    if not (stored := session.existing) or not stored.pki.client:
        return []
    expected, traces = session.expected, {}
    if who and (run_on_members := who(store.path).run_on_members):
        names = [member.name for member in spec.members if member.name in stored.pki.members]
        machines = MachineFacts.parse(
            run_on_members(names, compose_machine_check(expected.cluster))
        )
        traces = {name: Traces(stamp=stamp) for name, stamp in machines.stamps.items()}
    repeat = "repeat that copy's revocations"
    if (rescue := read_rescue(snapshot)) and rescue.member in stored.pki.members:
        traces[rescue.member] = _read_traces(rescue)
        if serials := list_unknown_serials(stored.pki, traces[rescue.member]):
            options = " ".join(f"--serial {serial:x}" for serial in serials)
            repeat = f"run `imagegen certs revoke SPEC {options}`, ignore its scripts"
    advice = f"before you empty the old disks. If they are gone, {repeat}, and build with --offline"
    signs = judge_store(expected, session.known_stamps, traces)
    return [replace(sign, hint=f"{sign.hint} {advice}") for sign in signs]


def _read_traces(rescue: Rescue) -> Traces:
    crls = []
    for text in rescue.crls:
        with suppress(ValueError):  # the member's file was damaged
            crls.append(x509.load_der_x509_crl(base64.b64decode(text)))
    return Traces(stamp=MemberStamp.parse(rescue.stamp), crls=crls)
