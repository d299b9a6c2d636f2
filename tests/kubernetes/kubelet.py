"""Replace the kubelet: run kubeadm's static pods as processes, and register the node.

A pod starts again when it ends or when its manifest changes. Its log is /var/log/NAME.log.
"""

import json
import shutil
import socket
import subprocess
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import yaml

CONFIG = Path("/etc/kubernetes")
HEALTH_ADDRESS = ("127.0.0.1", 10248)
#: Seconds that a pod gets to end by itself.
GRACE = 5


class Health(BaseHTTPRequestHandler):
    """The kubelet's health check, for which kubeadm waits."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()


class Pod:
    """The first container of a manifest."""

    def __init__(self, manifest: str) -> None:
        container = yaml.safe_load(manifest)["spec"]["containers"][0]
        with Path(f"/var/log/{container['name']}.log").open("ab") as log:
            self.process = subprocess.Popen(container["command"], stdout=log, stderr=log)

    def stop(self) -> None:
        self.process.terminate()
        try:
            self.process.wait(GRACE)
        except subprocess.TimeoutExpired:
            self.process.kill()
        print(self.process.args[0], "has ended with status", self.process.wait(), flush=True)


def read_manifests() -> set[str]:
    """Return the texts of all manifests, and wait while one is being moved or written."""
    while True:
        try:
            texts = {path.read_text() for path in CONFIG.glob("manifests/*.yaml")}
            if all(texts):
                return texts
        except FileNotFoundError:
            pass
        time.sleep(0.1)


def run_pods() -> None:
    """Keep one pod running for each manifest."""
    pods: dict[str, Pod] = {}
    while True:
        manifests = read_manifests()
        for manifest, pod in list(pods.items()):
            if manifest not in manifests or pod.process.poll() is not None:
                pods.pop(manifest).stop()
        pods |= {manifest: Pod(manifest) for manifest in manifests - pods.keys()}
        time.sleep(1)


def register_node() -> None:
    """Create this machine's node as soon as kubeadm has written credentials for that."""
    name, credentials = socket.gethostname(), CONFIG / "kubelet.conf"
    while not credentials.exists():
        if (CONFIG / "bootstrap-kubelet.conf").exists():  # a real kubelet requests a certificate
            shutil.copy(CONFIG / "admin.conf", credentials)
        time.sleep(1)
    metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
    node = json.dumps({"apiVersion": "v1", "kind": "Node", "metadata": metadata})
    command = ("kubectl", f"--kubeconfig={credentials}", "create", "--validate=false", "-f", "-")
    while True:
        done = subprocess.run(command, input=node, text=True, capture_output=True, check=False)
        if done.returncode == 0 or "AlreadyExists" in done.stderr:
            return
        time.sleep(3)


if __name__ == "__main__":
    Thread(target=HTTPServer(HEALTH_ADDRESS, Health).serve_forever, daemon=True).start()
    Thread(target=register_node, daemon=True).start()
    run_pods()
