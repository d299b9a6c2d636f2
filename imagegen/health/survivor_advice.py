"""Advise how to continue with the data of the remaining members after a quorum is lost."""

from imagegen.etcd.destructive_advice import (
    CHOOSE_RESCUE,
    RESCUE,
    SAVE,
    suggest_rescue_of_all,
)
from imagegen.health.cluster_state import ClusterState


def suggest_saving_survivors(state: ClusterState) -> str:
    """Return how to save the newest data without a quorum; "" if no member can have any.

    A member that does not answer may have newer data than all that do.
    """
    silent = {
        probe.name
        for probe in state.probes
        if not (probe.status or probe.peer.waiting or state.is_foreign(probe))
    }
    silent -= {probe.name for probe in state.own_probes}  # it answers at its recorded address
    newest = state.newest_member
    if newest is None:
        return suggest_rescue_of_all(silent) if silent else ""
    step = f"save the data of {newest.name}: `{SAVE.format(name=newest.name)}`"
    if silent:
        step += (
            f". There may be newer data on {' or '.join(sorted(silent))}. If that member's disk is"
            f" readable, run `{RESCUE.format(name='NAME')}` for that member and for {newest.name}."
            f" {CHOOSE_RESCUE}"
        )
    return step


def explain_survivors(state: ClusterState) -> str:
    """Return how to continue with the data of one member if there can be no quorum."""
    if step := suggest_saving_survivors(state):
        return f'{step}. Then continue with "One survivor" in `imagegen docs recovery`.'
    return "follow the steps in `imagegen docs restore`."
