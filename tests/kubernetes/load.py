"""Use an API server as controllers do: write objects, renew a lease, and watch.

`python -m tests.kubernetes.load KUBECONFIG LOG` runs until it is killed. `Load` reads its log.
"""

import base64
import json
import ssl
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPException, HTTPSConnection
from itertools import count
from pathlib import Path
from threading import Lock, Thread
from typing import Any

import yaml

OBJECTS = "/api/v1/namespaces/default/configmaps"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
#: The keys of these objects in etcd.
KEY_PREFIX = "/registry/configmaps/default/"
FAILURES = (OSError, HTTPException, ValueError)


class Api:
    """An API server, with the credentials of a kubeconfig file."""

    def __init__(self, kubeconfig: Path) -> None:
        config = yaml.safe_load(kubeconfig.read_text())
        user, cluster = config["users"][0]["user"], config["clusters"][0]["cluster"]
        self._host = cluster["server"].removeprefix("https://")
        ca = base64.b64decode(cluster["certificate-authority-data"]).decode()
        self._context = ssl.create_default_context(cadata=ca)
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            for part in ("certificate", "key"):
                file.write(base64.b64decode(user[f"client-{part}-data"]))
            self._context.load_cert_chain(file.name)

    def stream(self, method: str, path: str, body: Any = None) -> Iterator[dict[str, Any]]:
        """Yield each object of an answer. Raise HTTPException if the request is refused."""
        kind = "application/apply-patch+yaml" if method == "PATCH" else "application/json"
        with closing(HTTPSConnection(self._host, timeout=600, context=self._context)) as connection:
            connection.request(method, path, body and json.dumps(body), {"Content-Type": kind})
            response = connection.getresponse()
            if response.status >= 300:
                raise HTTPException(response.read().decode()[:300])
            yield from map(json.loads, response)


class Controller:
    """Writes and watches, with a line of JSON in the log for each result."""

    def __init__(self, api: Api, log: Path) -> None:
        self._api, self._log, self._lock = api, log, Lock()

    def report(self, kind: str, **facts: object) -> None:
        with self._lock, self._log.open("a") as file:
            file.write(json.dumps({"kind": kind, **facts}) + "\n")

    def write_objects(self) -> None:
        for number in count():
            name = f"{self._log.name}-{number}"
            self._send("write", name, "POST", OBJECTS, {"metadata": {"name": name}})
            time.sleep(0.2)

    def renew_lease(self) -> None:
        while True:
            now = time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())
            lease = {
                "apiVersion": "coordination.k8s.io/v1",
                "kind": "Lease",
                "metadata": {"name": "load"},
                "spec": {"renewTime": now},
            }
            self._send("lease", "load", "PATCH", f"{LEASES}/load?fieldManager=load", lease)
            time.sleep(1)

    def _send(self, kind: str, name: str, method: str, path: str, body: Any) -> None:
        started = time.monotonic()
        try:
            [_] = self._api.stream(method, path, body)
        except FAILURES as error:
            self.report("failure", name=name, error=str(error))
        else:
            self.report(kind, name=name, seconds=time.monotonic() - started)

    def watch_objects(self) -> None:
        """Watch like an informer: resume after an error, and list only if the server demands it."""
        version: str | None = None
        while True:
            with suppress(*FAILURES):
                version = version or self._list_objects()
                for event in self._api.stream(
                    "GET", f"{OBJECTS}?watch=1&resourceVersion={version}"
                ):
                    if event["type"] == "ERROR":
                        version = None
                        break
                    version = event["object"]["metadata"]["resourceVersion"]
                    self.report("event", name=event["object"]["metadata"]["name"])
            time.sleep(0.5)

    def _list_objects(self) -> str:
        [answer] = self._api.stream("GET", OBJECTS)
        self.report("list", names=[item["metadata"]["name"] for item in answer["items"]])
        return str(answer["metadata"]["resourceVersion"])


class Load:
    """What a running controller has done and seen until now."""

    def __init__(self, log: Path) -> None:
        self._log = log

    def read(self, *kinds: str) -> list[dict[str, Any]]:
        """Return the entries of these kinds."""
        *lines, _ = self._log.read_text().split("\n")  # the last line may be incomplete
        return [entry for entry in map(json.loads, lines) if entry["kind"] in kinds]

    @property
    def acknowledged(self) -> list[str]:
        """Return the names of the objects that were written, in their order."""
        return [entry["name"] for entry in self.read("write")]

    @property
    def watched(self) -> set[str]:
        """Return the names of the objects that exist according to the watch."""
        names: set[str] = set()
        for entry in self.read("list", "event"):
            if entry["kind"] == "list":
                names = set(entry["names"])
            else:
                names.add(entry["name"])
        return names

    def summarize(self) -> str:
        longest = max(entry["seconds"] for entry in self.read("write"))
        return (
            f"{len(self.acknowledged)} writes, the longest {longest:.2f} s; "
            f"{len(self.read('lease'))} renewals of the lease; {len(self.read('failure'))} failed "
            f"requests; {len(self.read('list')) - 1} repeated lists"
        )


if __name__ == "__main__":
    controller = Controller(Api(Path(sys.argv[1])), Path(sys.argv[2]))
    for job in (controller.watch_objects, controller.write_objects, controller.renew_lease):
        Thread(target=job).start()
