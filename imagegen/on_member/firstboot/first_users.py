"""Enable authentication in a new cluster, with the users root and that of imagegen.

Until then, etcd gives full access to the member's own certificate. Every founder takes all steps,
because they can be repeated, and each quorum has a founder. User root gets its role last. etcd
cannot enable authentication without that, so the role shows that the cluster is no longer new.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.processes import get_last_line

#: etcd's answers to a member's certificate once authentication is on.
ENABLED_ANSWERS = "permission denied|user name not found|user name is empty"
#: Seconds for another founder to take its last step.
LAST_STEP_SECONDS = 5


def locate_founder_mark(config: FirstBootConfig) -> Path:
    """Return the file that asks for these steps. A restored cluster has another ID."""
    return Path(config["state_dir"], f"founded-{config['cluster_id']}")


def note_founder(config: FirstBootConfig) -> None:
    """Record that etcd starts empty, in a cluster that has never had a quorum."""
    write_file(locate_founder_mark(config), "")


def enable_authentication(config: FirstBootConfig) -> None:
    """Take the steps, unless they are not for this member, or somebody has taken them."""
    mark = locate_founder_mark(config)
    if exists(mark) and shutil.which("etcdctl"):
        try:
            take_user_steps(config)
        except NotYetError as problem:
            if not re.search(ENABLED_ANSWERS, str(problem)):
                raise
    mark.unlink(missing_ok=True)


def take_user_steps(config: FirstBootConfig) -> None:
    """Create both users, and enable authentication. This fails as soon as that is on."""
    operator = config["first_users"]["operator"]
    has_root = "root" in run_etcdctl(config, "user", "list").split()
    if has_root and "Roles: root" in run_etcdctl(config, "user", "get", "root"):
        time.sleep(LAST_STEP_SECONDS)
        return
    run_etcdctl(config, "role", "add", "root")
    for name in (operator, "root"):
        run_etcdctl(config, "user", "add", "--interactive=false", "--", name)
        run_etcdctl(config, "user", "grant-role", "--", name, "root")
    run_etcdctl(config, "auth", "enable")


def run_etcdctl(config: FirstBootConfig, *words: str) -> str:
    """Run etcdctl as this member. A new user gets a password that nobody keeps."""
    tls, url = config["tls"], config["first_users"]["url"]
    command = ["etcdctl", "--endpoints", url, "--cacert", tls["client_ca"]]
    command += ["--cert", tls["client_cert"], "--key", tls["client_key"], *words]
    password = os.urandom(24).hex() + "\n"
    done = subprocess.run(command, input=password, capture_output=True, text=True, check=False)
    reason = get_last_line(done.stderr)
    if done.returncode and "already exists" not in reason:
        raise NotYetError(f"cannot enable authentication: {reason}")
    return done.stdout
