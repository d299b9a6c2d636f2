"""Begin a change of etcd's tokens only if it can end.

A member rejects the tokens of a member with another key or another kind of token. So a run that
stops halfway breaks the logins, whereas all other runs can wait for a repair.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from datetime import datetime

from imagegen.base.problems import Problem
from imagegen.cluster.cluster import TOKEN_SETTING, Cluster
from imagegen.health.absence import find_lasting_obstacles
from imagegen.health.cluster_state import ClusterState
from imagegen.health.machine_check import MachineFacts
from imagegen.pki.pem import parse_certificates
from imagegen.rollout.plan import ChangePlan

_FIX_FAULT = "Nothing has changed. Fix that first: `imagegen status SPEC --ssh` has advice"
_FORCE = "To begin anyway, set IMAGEGEN_FORCE=1"


def begins_token_change(
    plan: ChangePlan, cluster: Cluster, machines: MachineFacts, now: datetime
) -> bool:
    """Tell whether a plan gives several members tokens that none of them uses yet.

    Expired certificates have ended the logins already, so their renewal does not count.
    """
    if len(plan.members) < 2:
        return False
    delivery = plan.deliveries[plan.members[0]]
    new_setting = delivery.settings.get(TOKEN_SETTING)
    new_key = delivery.files.get(cluster.credential_paths.token_key)

    def differs(name: str) -> bool:
        kind = _read_kind(machines.settings[name].get(TOKEN_SETTING, ""))
        if new_setting is not None and _read_kind(new_setting) != kind:
            return True
        key = machines.token_keys.get(name)
        return kind == "jwt" and bool(key and new_key) and key != new_key

    return all(map(differs, machines.settings)) and not _has_expired(plan, now)


def find_token_obstacles(
    plan: ChangePlan, state: ClusterState, reached: Collection[str]
) -> Iterator[Problem]:
    """Yield why the plan would not get to every voter. ``reached`` are those with a login."""
    if not state.serving:
        return  # no login works now
    voters = {voter.name for voter in state.voters}.intersection(plan.members)
    obstacles = [
        *(Problem(where=name, what="is down") for name in sorted(voters.difference(reached))),
        *(problem for problem in find_lasting_obstacles(state) if problem.where in voters),
    ]
    for obstacle in obstacles:
        yield replace(
            obstacle,
            what=f"{obstacle.what}. The other members would change etcd's tokens without it, and"
            " logins with a password would fail",
            hint=". ".join((_FIX_FAULT, *_suggest_rest(plan), _FORCE)),
            kind="tokens-would-differ",
        )


def _read_kind(setting: str) -> str:
    return setting.partition(",")[0] or "simple"


def _has_expired(plan: ChangePlan, now: datetime) -> bool:
    """Tell whether the store has an expired certificate of a member, or an expired CA."""
    pki = plan.basis.pki
    members = (pki.members[name] for name in plan.members if name in pki.members)
    texts = [item.certificate_pem for member in members for item in (member.server, member.peer)]
    texts += (authority.certificate_pem for authority in pki.authorities)
    return any(parse_certificates(text)[0].not_valid_after_utc < now for text in texts)


def _suggest_rest(plan: ChangePlan) -> Iterator[str]:
    """Yield the way to do everything else, if the command has one."""
    if plan.pki and plan.pki.token_key != plan.basis.pki.token_key:
        yield (
            "Until then, renew without `--new-keys`, or add `--member NAME`, which keeps the key"
            " for tokens"
        )
    elif TOKEN_SETTING in plan.deliveries[plan.members[0]].settings:
        yield f"To apply the other edits now, undo any edit of `authentication` or {TOKEN_SETTING}"
