"""End a scenario with a power cut. Until then, open connections and mounts can hide a fault."""

import json
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from imagegen.client.client import create_caller
from tests.harness.virtual.host import BootError, TimedOutError, wait_for
from tests.harness.virtual.machine import Machine
from tests.harness.virtual.network import Network


def survive_power_cut(
    network: Network, machines: Sequence[Machine], store: Path, urls: Sequence[str]
) -> None:
    """Kill all machines. Each member must come back with the old data, and take a write."""
    caller = create_caller(store)
    files = (f"--cacert={caller.ca}", f"--cert={caller.certificate}", f"--key={caller.key}")

    def ask(url: str, *arguments: str) -> dict[str, Any] | None:
        options = (*files, f"--endpoints={url}", "--write-out=json")
        done = network.client("etcdctl", *options, *arguments)
        return None if done.returncode else json.loads(done.stdout)

    def insist(url: str, *arguments: str) -> dict[str, Any]:
        try:
            return wait_for(partial(ask, url, *arguments), what=f"{url} serves", timeout=180)
        except TimedOutError as error:
            consoles = (machine.console.tail() for machine in machines)
            raise BootError("\n".join((f"power cut: {error}", *consoles))) from None

    def read_data(url: str) -> set[tuple[str, str]]:
        pairs = insist(url, "get", "--prefix", "")["kvs"]
        return {(pair["key"], pair.get("value", "")) for pair in pairs}

    insist(urls[0], "put", "before-the-power-cut", "kept")
    before = read_data(urls[0])
    for machine in machines:
        machine.power_off()
    for machine in machines:
        machine.power_on()
    for machine in machines:
        machine.wait_for_success("true")
    for url in urls:
        if lost := before - read_data(url):
            raise BootError(f"power cut: {url} has lost {len(lost)} of {len(before)} keys")
    for url in urls:
        insist(url, "put", "after-the-power-cut", url)
