"""A substitute for the API of a Proxmox VE cluster, as a token sees it.

    python -m tests.targets.proxmox_api PRIVILEGE...

It serves pve.pem on 127.0.0.1:8006, and keeps vms.json and the uploads in the working directory.
The rules are those of API2/Qemu.pm in qemu-server and API2/Storage/Status.pm in pve-storage.
A task takes effect only when its status is read, so a client that does not wait fails.
"""

import email
import json
import re
import ssl
import sys
from fnmatch import fnmatch
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from tests.targets.proxmox_node import BootDiskError, change_settings

TOKEN = "etcd@pve!ci=4f3c"
NODES = ("pve1", "pve2", "pve3")
IMAGE = "local:import/debian-13.qcow2"
#: The disk of template 9000, on a storage that all nodes share.
TEMPLATE_DISK = "ceph:base-9000-disk-0"
#: Settings of a VM, with their formats and privileges.
SETTINGS = {
    "name": (r"[a-z0-9][a-z0-9.-]*", "VM.Config.Options"),
    "description": (".*", "VM.Config.Options"),
    "delete": (r"scsi\d(,scsi\d)*", "VM.Config.CDROM"),
    "onboot|ostype": ("[01]|l26", "VM.Config.Options"),
    "cores|cpu": (r"\d+|host", "VM.Config.CPU"),
    "memory": (r"\d+", "VM.Config.Memory"),
    "scsihw|serial0": ("virtio-scsi-pci|socket", "VM.Config.HWType"),
    "boot": (r"order=\w+(;\w+)*", "VM.Config.Disk"),
    r"net\d": (r"virtio=[0-9a-f:]{17},bridge=\w+(,tag=\d+)?", "VM.Config.Network SDN.Use"),
    r"scsi\d": (r"local:iso/[\w.-]+,media=cdrom", "Datastore.AllocateSpace"),
    r"virtio\d": (
        r"local-lvm:(0,import-from=.+|(\d+|vm-\d+-disk-\d)(,serial=.{1,20})?)",
        "Datastore.AllocateSpace",
    ),
}


class ApiError(Exception):
    """An HTTP status and its reason."""


def require(condition, status: int, reason: str) -> None:
    if not condition:
        raise ApiError(status, reason)


class Cluster:
    def __init__(self, privileges: list[str]) -> None:
        self.privileges, self.vms, self.tasks, self.results = privileges, {}, {}, {}

    def check(self, privileges: str) -> None:
        for name in privileges.split():
            is_granted = any(fnmatch(name, pattern) for pattern in self.privileges)
            require(is_granted, 403, f"Permission check failed ({name})")

    def check_settings(self, settings: dict[str, str]) -> None:
        for key, value in settings.items():
            is_path = "import-from=/" in value
            require(key not in ("args", "hookscript") and not is_path, 500, f"only root: {key}")
            rule = next((rule for name, rule in SETTINGS.items() if re.fullmatch(name, key)), None)
            require(rule and re.fullmatch(rule[0], value), 400, f"invalid parameter {key}")
            self.check(rule[1])

    def start_task(self, node: str, kind: str, work) -> str:
        upid = f"UPID:{node}:{len(self.tasks):08X}:00000001:00000001:{kind}::etcd@pve!ci:"
        self.tasks[upid] = work
        return upid

    def finish_task(self, upid: str) -> dict[str, str]:
        if upid not in self.results:
            self.results[upid] = "OK"
            try:
                self.tasks[upid]()
            except ApiError as error:
                self.results[upid] = error.args[1]
        return {"status": "stopped", "exitstatus": self.results[upid]}

    def answer(self, method: str, path: list[str], values: dict):
        match method, *path:
            case "GET", "access", "permissions":
                return {values["path"]: dict.fromkeys(self.privileges, 1)}
            case "GET", "cluster", "nextid":
                return str(100 + len(self.vms))
            case "GET", "nodes":
                return [{"node": node, "status": "online"} for node in NODES]
            case "GET", "nodes", _, "tasks", upid, "status":
                return self.finish_task(upid)
            case "GET", "nodes", node, "qemu" if node in NODES:
                visible = self.vms.values() if "VM.Audit" in self.privileges else ()
                return [vm for vm in visible if vm["node"] == node]
            case "POST", "nodes", node, "storage", "local", "upload":
                return self.upload(node, values)
            case "POST", "nodes", node, "qemu":
                return self.create(node, values.pop("vmid"), values)
            case _, "nodes", node, "qemu", vmid, *rest:
                require(self.vms.get(vmid, {}).get("node") == node, 500, "no such VM")
                return self.answer_for_vm(self.vms[vmid], (method, *rest), values)
        raise ApiError(501, "not implemented")

    def upload(self, node: str, values: dict) -> str:
        self.check("Datastore.AllocateTemplate")
        name, content = values["filename"]
        require(values["content"] == "iso" and name.endswith(".iso"), 400, "invalid content")
        file = Path(re.sub(r"[^\w.-]", "_", name))  # the nodes share this storage
        return self.start_task(node, "imgcopy", lambda: file.write_bytes(content))

    def create(self, node: str, vmid: str, settings: dict[str, str]) -> str:
        self.check("VM.Allocate")
        self.check_settings(settings)
        require(vmid not in self.vms, 500, f"VM {vmid} already exists")

        def work() -> None:
            for name in re.findall(r"local:iso/([\w.-]+)", str(settings)):
                require(Path(name).exists(), 500, f"volume {name} does not exist")
            source = settings["virtio0"].partition("import-from=")[2]
            require(source in (IMAGE, TEMPLATE_DISK), 500, "cannot import that volume")
            is_local = source == IMAGE or self.vms["9000"]["node"] == node
            require(is_local, 500, "owner VM 9000 not on local node")
            state = {"vmid": int(vmid), "node": node, "status": "stopped", "maxdisk": 3 << 30}
            self.vms[vmid] = settings | state

        return self.start_task(node, "qmcreate", work)

    def answer_for_vm(self, vm: dict, request: tuple[str, ...], values: dict):
        match request:
            case ("GET", "status", "current") | ("GET", "config"):
                self.check("VM.Audit")
                return vm
            case "PUT", "resize":
                self.check("VM.Config.Disk Datastore.AllocateSpace")
                size = int(values["size"].removesuffix("G")) << 30
                require(values["disk"] in vm and size >= vm["maxdisk"], 500, "cannot resize")
                return self.start_task(vm["node"], "resize", lambda: vm.update(maxdisk=size))
            case "POST", "status", "start":
                self.check("VM.PowerMgmt")
                require(vm["status"] == "stopped", 500, "already running")
                return self.start_task(vm["node"], "qmstart", lambda: vm.update(status="running"))
            case "PUT", "config":
                self.check_settings(values)
                try:
                    return change_settings(vm, values, is_running=vm["status"] == "running")
                except BootDiskError as error:
                    raise ApiError(400, str(error)) from None
        raise ApiError(501, "not implemented")


class Handler(BaseHTTPRequestHandler):
    def read_values(self) -> dict:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get_content_maintype() != "multipart":
            return dict(parse_qsl(urlsplit(self.path).query or body.decode()))
        header = f"Content-Type: {self.headers['Content-Type']}\r\n\r\n".encode()
        content, file = email.message_from_bytes(header + body).get_payload()
        upload = (file.get_filename(), file.get_payload(decode=True))
        return {"content": content.get_payload(), "filename": upload}

    def do_GET(self) -> None:
        path = unquote(urlsplit(self.path).path).removeprefix("/api2/json/").split("/")
        data, values = None, self.read_values()
        try:
            require(self.headers["Authorization"] == f"PVEAPIToken={TOKEN}", 401, "invalid token")
            data = cluster.answer(self.command, path, values)
            self.send_response(200)
        except ApiError as error:
            self.send_response(*error.args)
        STATE.write_text(json.dumps(cluster.vms))
        self.end_headers()
        self.wfile.write(json.dumps({"data": data}).encode())

    do_POST = do_PUT = do_GET  # noqa: N815


if __name__ == "__main__":
    STATE, cluster = Path("vms.json"), Cluster(sys.argv[1:])
    if STATE.exists():
        cluster.vms = json.loads(STATE.read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("pve.pem", "pve.key")
    server = HTTPServer(("127.0.0.1", 8006), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    print("ready", flush=True)
    server.serve_forever()
