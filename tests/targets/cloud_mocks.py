"""Run shell commands with a cloud's real client against a mock of its API.

    python -m tests.targets.cloud_mocks TARGET SCRIPT

Start it in a network namespace of its own. It writes the requests that create or change something
to requests.json in the working directory, which is also the client's home.
"""

import base64
import json
import os
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

HOST, TLS_HOST = "127.0.0.1:8080", "localhost:8443"
UUID = "00000000-0000-0000-0000-000000000001"
#: The variables that the printed steps ask for.
COMMON = {"TYPE": "small", "IMAGE": "debian-13", "SUBNET": "1", "NETWORK": "lan"}

#: Returns the answer to a method, a path and a body.
Answer = Callable[[str, str, Any], Any]


def answer_hetzner(method: str, path: str, _: Any) -> Any:
    thing = {"id": 1, "name": "any", "architecture": "x86", "server_type": {"architecture": "x86"}}
    thing |= {"datacenter": {"location": {}}, "location": {}, "ip_range": "10.0.0.0/8"}
    action = {"id": 1, "status": "success", "progress": 100}
    kind = path.split("/")[1]
    thing = action if kind == "actions" else thing
    answer = {kind: [thing], kind.removesuffix("s"): thing}
    return answer if method == "GET" else answer | {"action": action, "next_actions": []}


def answer_linode(method: str, _path: str, _: Any) -> Any:
    thing = {"id": 7, "label": "any"}
    return {"data": [thing], "page": 1, "pages": 1, "results": 1} if method == "GET" else thing


def answer_google(_method: str, path: str, _: Any) -> Any:
    zone = f"http://{HOST}/compute/v1/projects/p/zones/z"
    if "/operations/" in path or path.endswith("/instances"):
        links = {"selfLink": f"{zone}/operations/o", "targetLink": f"{zone}/instances/i"}
        return {"name": "o", "status": "DONE", "zone": zone, "operationType": "insert", **links}
    return {"name": "any", "status": "UP", "selfLink": f"http://{HOST}{path}"}


def answer_azure(_method: str, path: str, _: Any) -> Any:
    if path == "/token":
        claims = base64.urlsafe_b64encode(json.dumps({"tid": UUID}).encode()).decode()
        return {
            "access_token": f"e30.{claims.rstrip('=')}.AAAA",
            "expires_on": int(time.time()) + 3600,
        }
    if path == "/subscriptions":
        ids = {"id": f"/subscriptions/{UUID}", "subscriptionId": UUID, "tenantId": UUID}
        return {"value": [{**ids, "displayName": "any", "state": "Enabled"}]}
    system = {"osDisk": {"osType": "Linux"}}
    properties = {
        **{"provisioningState": "Succeeded", "storageProfile": system, "outputs": {}},
        **{"networkProfile": {"networkInterfaces": []}, "instanceView": {"statuses": []}},
    }
    versions = [{"resourceType": "virtualNetworks", "apiVersions": ["2022-01-01"]}]
    return {
        **{"id": path, "name": "any", "location": "here", "properties": properties},
        **{"value": [], "resourceTypes": versions},
    }


def prepare_oracle() -> dict[str, str]:
    subprocess.run(("openssl", "genrsa", "-out", "key.pem", "2048"), check=True)
    settings = {
        "USER": "ocid1.user.oc1..a",
        "TENANCY": "ocid1.tenancy.oc1..a",
        "KEY_FILE": "key.pem",
    }
    settings |= {"FINGERPRINT": ":".join(["00"] * 16), "REGION": "r", "ENDPOINT": f"http://{HOST}"}
    place = {"COMPARTMENT": "c", "DOMAIN": "d", "SHAPE": "s"}
    return place | {f"OCI_CLI_{name}": value for name, value in settings.items()}


def prepare_azure() -> dict[str, str]:
    """Log in with a managed identity, to a cloud whose addresses are all the mock's."""
    url = f"https://{TLS_HOST}/"
    Path(".azure").mkdir()
    names = ("resource_manager", "management", "active_directory", "active_directory_resource_id")
    endpoints = "".join(f"endpoint_{name} = {url}\n" for name in names)
    Path(".azure/clouds.config").write_text(f"[mock]\nprofile = latest\n{endpoints}")
    Path(".azure/config").write_text("[cloud]\nname = mock\n[core]\ncollect_telemetry = no\n")
    return {
        **{"IDENTITY_ENDPOINT": f"http://{HOST}/token", "IDENTITY_HEADER": "any"},
        **{"REQUESTS_CA_BUNDLE": "tls.pem", "LOGIN": "az login --identity"},
        **{"GROUP": "g", "VNET": "v", "USER": "ops", "LOGNAME": "ops"},
        "IMAGE": f"/subscriptions/{UUID}/resourceGroups/g/providers/Microsoft.Compute/images/i",
    }


MOCKS: dict[str, tuple[Answer, Callable[[], dict[str, str]]]] = {
    "azure": (answer_azure, prepare_azure),
    "gce": (
        answer_google,
        lambda: {
            "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE": f"http://{HOST}/compute/v1/",
            **{"CLOUDSDK_AUTH_ACCESS_TOKEN": "any", "CLOUDSDK_CORE_PROJECT": "p", "ZONE": "z"},
            **{"CLOUDSDK_CORE_CHECK_GCE_METADATA": "false", "SUBNET": "s"},
            "IMAGE_PROJECT": "ubuntu-os-cloud",
        },
    ),
    "hetzner": (
        answer_hetzner,
        lambda: {
            **{"HCLOUD_ENDPOINT": f"http://{HOST}", "HCLOUD_TOKEN": "a" * 64},
            **{"LOCATION": "here", "SSH_KEY": "ops"},
        },
    ),
    "linode": (
        answer_linode,
        lambda: {
            **{"LINODE_CLI_API_HOST": HOST, "LINODE_CLI_API_SCHEME": "http"},
            **{"LINODE_CLI_TOKEN": "any", "REGION": "here", "SSH_KEY": "ssh-ed25519 AAAA"},
        },
    ),
    "oci": (lambda *_: {}, prepare_oracle),
}


def serve(answer: Answer, changes: list[Any]) -> None:
    """Answer requests over HTTP and HTTPS, and add the bodies of those that change something."""

    class Handler(BaseHTTPRequestHandler):
        def reply(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
            if self.command != "GET":
                changes.append({"path": self.path, "body": body})
            data = json.dumps(answer(self.command, self.path.partition("?")[0], body)).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

        do_GET = do_POST = do_PUT = reply  # noqa: N815

    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -addext"
    files = "subjectAltName=DNS:localhost -keyout tls.key -out tls.pem"
    subprocess.run(f"{request} {files}".split(), check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("tls.pem", "tls.key")
    plain, secure = (ThreadingHTTPServer(("127.0.0.1", port), Handler) for port in (8080, 8443))
    secure.socket = context.wrap_socket(secure.socket, server_side=True)
    for server in (plain, secure):
        Thread(target=server.serve_forever, daemon=True).start()


def main(target: str, script: str) -> int:
    answer, prepare = MOCKS[target]
    subprocess.run(("ip", "link", "set", "lo", "up"), check=True)
    changes: list[Any] = []
    serve(answer, changes)
    environment = {"PATH": os.environ["PATH"], "HOME": str(Path.cwd()), **COMMON, **prepare()}
    done = subprocess.run(("bash", "-euc", f"${{LOGIN:-}}\n{script}"), env=environment, check=False)
    Path("requests.json").write_text(json.dumps(changes))
    return done.returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
