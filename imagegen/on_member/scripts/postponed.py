"""Leave the restart of etcd for later, in the two cases in which a CRL must not wait for it."""

from __future__ import annotations

import os

from imagegen.on_member.common.contract import ApplyConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.scripts.restart import Restart
from imagegen.on_member.scripts.script import announce
from imagegen.on_member.scripts.settings import (
    drop_settings,
    list_changed_settings,
    list_inactive_settings,
)

CRL_SETTING = "ETCD_CLIENT_CRL_FILE"


def is_first_pass() -> bool:
    """Tell whether imagegen gives all members their files now, and restarts some afterwards."""
    return bool(os.environ.get("IMAGEGEN_ONLY_FILES"))


def drop_restart(config: ApplyConfig) -> ApplyConfig:
    """Return the configuration without all that needs a restart."""
    return {**drop_settings(config, config["lines"]), "restarts": False}


def postpone_empty_crl(config: ApplyConfig, restart: Restart) -> ApplyConfig:
    """Drop the setting of the empty CRL, if no other one changes and a restart is unsafe."""
    changed = {*list_changed_settings(config), *list_inactive_settings(config)}
    if not config["has_empty_crl"] or changed != {CRL_SETTING}:
        return config
    try:
        restart.check()
    except FailedError as obstacle:
        if obstacle.kind == "handover":
            raise
        message = f"warning: {CRL_SETTING} stays unset, because etcd cannot restart now: {obstacle}"
        remedy = "Until you run `imagegen apply SPEC --ssh` again, a revocation needs a restart"
        announce(config, f"{message}. {remedy}", kind="crl-postponed")
        return drop_settings(config, changed)
    return config
