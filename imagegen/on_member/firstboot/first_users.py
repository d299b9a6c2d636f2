"""Enable authentication in a new cluster before it admits a client.

Until then, etcd would give every certificate full access. So a founder's etcd listens for clients
only on a socket that no ordinary user can reach. Each founder creates the user root and that of
imagegen there, because these steps can be repeated, and then restarts its etcd.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import CLOSED, exists, locate
from imagegen.on_member.common.processes import get_last_line
from imagegen.on_member.common.system import run_systemctl

#: For `locate`. etcd's unit creates its folder.
SOCKET = "run/imagegen-etcd/client.sock"
#: The answers to `auth status` without a user, once authentication is on.
ENABLED_ANSWERS = "permission denied|user name is empty"
#: etcd's revision of users and roles after all steps. `auth disable` raises it further.
LAST_AUTH_REVISION = 6
ETCDCTL_SECONDS = 30


def close_client_port(config: FirstBootConfig) -> None:
    """Keep the clients away from an etcd that starts empty, if first boot can open it again."""
    if shutil.which("etcdctl"):
        url = f"unix://{locate(config, SOCKET)}"
        text = f"ETCD_LISTEN_CLIENT_URLS={url}\nETCD_LISTEN_CLIENT_HTTP_URLS=\n"
        write_file(locate(config, CLOSED), text)


def is_closed(config: FirstBootConfig) -> bool:
    """Tell whether etcd is running, but not for clients."""
    return exists(locate(config, SOCKET))


def open_client_port(config: FirstBootConfig) -> None:
    """Enable authentication, and restart etcd for its clients. The operator may skip the first."""
    closed = locate(config, CLOSED)
    if exists(closed):
        try:
            if needs_first_users(config):
                create_first_users(config)
        except NotYetError:
            if needs_first_users(config):  # otherwise another founder was faster
                raise
        closed.unlink()
    run_systemctl("restart", "--no-block", config["service"])
    locate(config, SOCKET).unlink(missing_ok=True)


def needs_first_users(config: FirstBootConfig) -> bool:
    """Tell whether authentication is off in a cluster that no client or operator has changed."""
    try:
        status = json.loads(run_etcdctl(config, "auth", "status", "--write-out=json"))
    except ValueError:
        raise NotYetError("etcdctl auth status: its output is not JSON") from None
    except NotYetError as problem:
        if re.search(ENABLED_ANSWERS, str(problem)):
            return False
        raise
    is_new = status["header"]["revision"] == 1 and status["authRevision"] <= LAST_AUTH_REVISION
    return is_new and not status.get("enabled")


def create_first_users(config: FirstBootConfig) -> None:
    """Create both users, and enable authentication. This fails once another founder has done so."""
    run_etcdctl(config, "role", "add", "root")
    for name in (config["first_users"]["operator"], "root"):
        # Otherwise etcdctl would take the text after a colon for the password.
        option = "--no-password" if ":" in name else "--interactive=false"
        run_etcdctl(config, "user", "add", option, "--", name)
        run_etcdctl(config, "user", "grant-role", "--", name, "root")
    run_etcdctl(config, "auth", "enable")


def run_etcdctl(config: FirstBootConfig, *words: str) -> str:
    """Run etcdctl at the socket. A new user gets a password that nobody keeps."""
    command = ["etcdctl", f"--endpoints=unix://{locate(config, SOCKET)}", *words]
    password = os.urandom(24).hex() + "\n"
    try:
        done = subprocess.run(
            command,
            input=password,
            capture_output=True,
            text=True,
            timeout=ETCDCTL_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as problem:
        raise NotYetError(str(problem)) from problem
    reason = get_last_line(done.stderr)
    if done.returncode and "already exists" not in reason:
        raise NotYetError(f"etcdctl {words[0]} {words[1]}: {reason}")
    return done.stdout
