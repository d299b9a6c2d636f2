"""A stand-in for Keystone: versions, tokens with a catalog, and projects."""

import uuid

from webob import Response
from webob.dec import wsgify

from .catalog import USERS, get_url
from .common import serve

_DOMAIN = {"id": "default", "name": "Default"}
_VERSION = {
    "id": "v3.14",
    "status": "stable",
    "links": [{"rel": "self", "href": f"{get_url('identity')}/v3"}],
}
_ENDPOINTS = {
    "identity": f"{get_url('identity')}/v3",
    "compute": f"{get_url('compute')}/v2.1",
    "block-storage": f"{get_url('volume')}/v3",
    **{service: get_url(service) for service in ("image", "network", "placement")},
}


def _describe(name):
    return {"id": uuid.uuid5(uuid.NAMESPACE_DNS, name).hex, "name": name, "domain": _DOMAIN}


def _list_services():
    for kind, url in _ENDPOINTS.items():
        endpoint = {"id": kind, "url": url, "region": "one", "region_id": "one"}
        endpoints = [endpoint | {"interface": name} for name in ("public", "internal")]
        yield {"id": kind, "type": kind, "name": kind, "endpoints": endpoints}


def _send_token(user, status):
    project, roles = USERS[user]
    token = {
        "methods": ["password"],
        "expires_at": "2999-01-01T00:00:00Z",
        "user": _describe(user),
        "project": _describe(project),
        "roles": [{"id": role, "name": role} for role in roles],
        "catalog": list(_list_services()),
    }
    response = Response(json={"token": token}, status=status)
    response.headers["X-Subject-Token"] = user
    return response


@wsgify
def answer(request):
    if request.path == "/v3/auth/tokens" and request.method == "POST":
        return _send_token(request.json["auth"]["identity"]["password"]["user"]["name"], 201)
    if request.path == "/v3/auth/tokens":
        return _send_token(request.headers["X-Subject-Token"], 200)
    if request.path.startswith("/v3/projects/"):
        return Response(json={"project": _describe(request.path.rpartition("/")[2])})
    return Response(json={"version": _VERSION})


serve("identity", answer)
