"""Decide when etcd may start with an empty data directory.

The danger. A member that has lost its disk must not return under its old ID. It has
lost the writes that it acknowledged, so its vote can complete a quorum that lacks an
acknowledged write, while every health check is green. etcd asks its peers whether it
has been started before, but if none of them answers, it starts.

The rule. A member with an empty data directory answers "no data" on its peer port until
it starts etcd, whether it is waiting or refused. It starts etcd when it has received one
of these over mutual TLS, since this process began to ask:

  1. The answer of a quorum. One other member has answered a request that needs a quorum.
     Then, on the same connection, it has listed this member without client URLs.
     (Each member publishes its client URLs when it starts.)
  2. The answers of all other members, if this member belongs to the bootstrap and
     ``bootstrap_until`` has not passed. At each address, a machine has answered "no data",
     or an etcd whose member list has been stable for SETTLE_TIME does not list this
     member as started.
  3. The same answer of the only other member, if its list has no third one. This is for a
     cluster of one that was given a second vote, and cannot have a quorum without it.

A list that shows this member as started refuses it permanently. So does the list of a
quorum that lacks this member, because it was removed. Rule 2 does not apply to a member
that was added to a running cluster (``initial_cluster_state`` is existing).

Why it is safe. A write is acknowledged by a quorum Q after the publications of all members
of Q have been committed. An append carries the leader's commit index, and etcd writes both
in one sync. So each member of Q has on its disk that those publications are committed. After
a restart it lists them again, even without a leader, once its list is stable. Suppose that a
member of Q returns with an empty disk. With rule 1, the list is read after the quorum has
answered, so it contains that member's publication: refused. With rule 2, at most f disks are
lost, including its own, and Q has at least f + 1 members. So one of them kept its disk, cannot
answer "no data", and has to be heard: refused. Therefore a member that starts empty was not in
Q, and every later quorum contains a member of Q. With rule 3, a quorum needs both members, so
the other one has all acknowledged writes.

Why no member waits forever. A machine without data answers, even if it is refused. A machine
with data runs etcd, which lists the members on its peer port before it has a quorum. An answer
never expires, because nothing that this member could have done since would change it.

The price. A new cluster forms only after each of its members has been heard. For a machine that
will never start, the operator can run ``without NAME``. This counts as NAME's "no data" for the
process that is waiting at that moment. It is not stored, and it is rejected if another member
reports that NAME has started.

The rule cannot detect:

  * a write that was proposed before the publication of a member whose disk then counted for
    it, if that disk is lost;
  * a copy of a member's disk that starts while the original is off or has the same MAC address;
  * more lost disks than the cluster tolerates;
  * the seed of an original member from before the cluster grew, if more of the original members
    are lost than the old size tolerates: ``bootstrap_until`` limits this;
  * a cluster with one member whose whole machine is recreated before that date.

tests/first_boot/test_rule.py tries these functions in every order of events.
"""

from __future__ import annotations

import time
from typing import Any

from imagegen.on_member.common.connections import find_member
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.start_errors import RefusedError
from imagegen.on_member.common.system import parse_time


def may_bootstrap(config: FirstBootConfig) -> bool:
    """Tell whether this member may still bootstrap its cluster, not only join a running one."""
    until = config["bootstrap_until"]
    in_time = not until or time.time() <= parse_time(until)
    return config["initial_cluster_state"] == "new" and in_time


def is_accepted(config: FirstBootConfig, name: str, answer: dict[str, Any]) -> bool:
    """Apply rule 1 to one answer: tell whether a quorum accepts this member.

    A machine without data answers ``{"empty": True}``, and an etcd ``{"members": [...],
    "settled": ..., "quorum": ...}``. ``quorum`` means that the list was read after a request
    that only a quorum can answer.

    Raises:
        RefusedError: this member has started before, or was removed.
    """
    if "empty" in answer:
        return False
    member = find_member(config["member_id"], answer["members"])
    hint = f"run: imagegen member replace SPEC {config['member']}"
    if member.get("clientURLs"):
        reason = f"{config['data_dir']} is empty, but {name} reports that this member ran before"
        raise RefusedError(reason, hint)
    if answer["quorum"] and not member:
        raise RefusedError(f"{name} reports that this member was removed from the cluster", hint)
    return bool(answer["quorum"])


def list_missing(config: FirstBootConfig, answers: dict[str, Any]) -> list[str]:
    """Return the names of the members whose answer rule 2 still needs."""
    missing = []
    for member in config["others"]:
        answer = answers.get(member["name"], {"members": [], "settled": False})
        # A list without this member is incomplete, or this member was removed.
        if "empty" not in answer and not (
            answer["settled"] and find_member(config["member_id"], answer["members"])
        ):
            missing.append(member["name"])
    return missing


def is_second_of_two(config: FirstBootConfig, answers: dict[str, Any]) -> bool:
    """Apply rule 3: tell whether the only other member lists just itself and this one."""
    lists = [answer.get("members", ()) for answer in answers.values()]
    return len(config["others"]) == 1 and [len(members) for members in lists] == [2]
