"""What the cluster's clients need after a change. docs/clients.md has the same as a table.

Healthy members do not show that clients still work: most programs read their files and their
endpoints only at startup, and fail at a later reconnection.
"""

from collections.abc import Collection, Sequence
from pathlib import Path

from imagegen.cluster.endpoints import choose_endpoints
from imagegen.specification.model import MEMBER_NAMES, Spec
from imagegen.specification.software import Software
from imagegen.store.identity import create_unbuilt_cluster

_TABLE = "`imagegen docs clients after-a-change`"

# --- certificates ---------------------------------------------------------------------

RESTART = (
    "Restart each client once it has its new files, because most programs read them only at"
    f" startup. {_TABLE} lists the exceptions"
)
HELP_REJECTED = (
    "If this is one of your clients, give it the files of the newest build, and restart it. A"
    " load balancer's address stands for its health check and for all clients behind it"
)
#: What clients need after each step of a rotation, before the next one.
_ROTATION_TASKS = {
    1: f"Copy ca.pem, which contains both CAs, from {{folder}} to each client. {RESTART}",
    2: f"Give each client its new certificate from {{folder}}. {RESTART}",
    3: "Copy ca.pem, which contains only the new CA, from {folder} to each client. Most clients"
    " still trust the old CA until you restart them",
}
_API_SERVER_TASKS = {
    1: "copy ca.crt, and restart the API server",
    2: "copy apiserver-etcd-client.crt and its key",
    3: "copy ca.crt",
}
#: The questions before the steps that cut off a client that is not ready, by the present step.
ROTATION_QUESTIONS = {
    1: "After the next step, clients that do not trust the new CA will reject the members'"
    " certificates. Most programs need a restart to read a new file. Are all clients using the new"
    " ca.pem?",
    2: "After the next step, members will reject certificates from the old CA. Most programs keep"
    " their old certificate until a restart. Have all clients restarted with their new"
    " certificates, or reloaded them?",
}


def describe_rotation_tasks(step: int, folder: Path, served: Collection[Software]) -> str:
    """Return what clients need after a step of a rotation. ``folder`` has their files."""
    text = f"{_ROTATION_TASKS[step].format(folder=folder)}."
    if Software.KUBEADM in served:
        text += (
            f"\n     The API server's files are in {folder / Software.KUBEADM}."
            f"\n     On each control-plane machine, {_API_SERVER_TASKS[step]}."
            "\n     The commands are in `imagegen docs kubernetes`."
        )
    return text


def describe_revoked_clients(names: Sequence[str]) -> str:
    """Return what the revoked clients need that are still in the spec."""
    return (
        f"These clients lose access: {', '.join(names)}. To keep one, rebuild, give it its new"
        " certificate and key, and restart it."
    )


# --- authentication -------------------------------------------------------------------

GATEWAY_NEEDS_LOGIN = (
    "Clients of etcd's JSON gateway, such as Patroni, APISIX, etcd3gw and curl, lose access unless"
    " they log in with a password: see `imagegen docs authentication passwords`."
)
LOGINS_END = (
    "This change ends all logins. Afterwards, restart these clients unless they log in again"
)
LOGINS_BEGIN = "Once authentication is enabled, restart these clients, so that they log in"
LOGINS_FAIL = (
    "Without authentication, a login fails. Remove the password from these clients' settings, and"
    " restart them"
)


def advise_password_clients(advice: str, spec: Spec) -> list[str]:
    """Return a line with advice on logins and the clients that it concerns, if there are any."""
    # Patroni follows all these changes by itself.
    names = [c.name for c in spec.clients if c.has_password and c.for_ != Software.PATRONI]
    return [f"{advice}: {', '.join(names)}."] if spec.authentication and names else []


def describe_new_password(name: str) -> str:
    """Return what a client needs whose password changes."""
    return f"etcd now rejects the old password. Give {name} the new one, and restart that program."


# --- members --------------------------------------------------------------------------

UPDATE_ENDPOINTS = (
    "Before you change another member, give each client these endpoints, and restart it"
)


def describe_new_endpoints(spec: Spec, urls: Sequence[str]) -> str:
    """Return what clients need once the members have these client URLs."""
    lines = ["The members' client URLs change, and most clients do not learn that by themselves."]
    if spec.client_endpoints:
        lines += (
            "Make sure that the DNS names or the load balancer of `client_endpoints` lead to:",
            f"  {','.join(urls)}",
        )
    if not spec.client_endpoints or MEMBER_NAMES in spec.client_endpoints:
        members = [m.plan for m in create_unbuilt_cluster(spec).members if m.client_url in urls]
        lines += (f"{UPDATE_ENDPOINTS}:", f"  {','.join(choose_endpoints(spec, members, urls))}")
    return "\n".join((*lines, f"For Kubernetes and Patroni, see {_TABLE}."))
