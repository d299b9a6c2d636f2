"""Compose result.json, from which `imagegen status --ssh` learns how far first boot has come."""

from __future__ import annotations

import time
from typing import Any, Final

from imagegen.on_member.common.contract import EtcdConfig


def compose_result(
    config: EtcdConfig, before: dict[str, Any], fields: dict[str, Any]
) -> dict[str, Any]:
    """Return the result that follows ``before``: the member's identity, times and these fields."""
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    identity: Final = ("instance_id", "cluster", "cluster_id", "member", "member_id")
    times = {"started_at": before.get("started_at", now), "updated_at": now}
    return {**{key: config[key] for key in identity}, **times, **fields}
