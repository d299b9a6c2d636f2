"""Run Prometheus and node exporter beside a cluster, with alerts that wait only seconds."""

import json
import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml

from imagegen.documents import guest
from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import Member
from tests.harness.waiting import eventually

URL = "http://127.0.0.1:9090"
#: The metrics of a removed job disappear after this time.
LOOKBACK = "--query.lookback-delta=15s"
#: etcd records a round trip every 30 seconds, so the ranges cannot be much shorter.
SHORTER = {
    r"for: \w+": "for: 15s",
    r"\[(15|5)m\]": "[40s]",
    r"\[2m\]": "[20s]",
    "offset 2m": "offset 5s",
    "offset 1m": "offset 15s",
    "btrfs": "tmpfs",  # the small file system of the test
}


class Prometheus:
    """A server on the operator's machine, with the files of a build."""

    def __init__(self, cluster: NamespaceCluster, built: Path, folder: Path) -> None:
        self._cluster, self._config = cluster, folder / "prometheus.yml"
        rules = (built / "monitoring/alerts.yaml").read_text()
        for long, short in SHORTER.items():
            rules = re.sub(long, short, rules)
        (folder / "alerts.yaml").write_text(rules)
        groups = yaml.safe_load(rules)["groups"]
        #: The alerts that no test has waited for yet.
        self.untested = {r["alert"] for group in groups for r in group["rules"] if "alert" in r}
        self._configure(str(built / "monitoring/scrape.yaml"))

    def _configure(self, *scrape_files: str) -> None:
        intervals = dict.fromkeys(
            ("scrape_interval", "scrape_timeout", "evaluation_interval"), "2s"
        )
        files = {"rule_files": ["alerts.yaml"], "scrape_config_files": list(scrape_files)}
        self._config.write_text(yaml.safe_dump({"global": intervals, **files}))

    @contextmanager
    def running(self) -> Iterator[Prometheus]:
        options = (f"--config.file={self._config}", "--web.enable-lifecycle", LOOKBACK)
        data = f"--storage.tsdb.path={self._config.parent}/data"
        with self._cluster.operator.while_running(require_program("prometheus"), *options, data):
            ready = ("curl", "--silent", "--fail", f"{URL}/-/ready")
            eventually(
                lambda: self._cluster.operator.run(*ready).returncode == 0, "Prometheus is ready"
            )
            yield self

    def forget_targets(self) -> None:
        self._configure()
        assert self._cluster.operator.run("curl", "-fsX", "POST", f"{URL}/-/reload").returncode == 0

    def query(self, expression: str) -> list[Any]:
        done = self._cluster.operator.run(
            "curl", "-s", f"{URL}/api/v1/query?query={quote(expression)}"
        )
        answer = json.loads(done.stdout or "{}")
        assert answer.get("status") == "success", done.stdout
        return answer["data"]["result"]

    def list_fired(self, within: str = "1h") -> set[str]:
        series = self.query(f'count_over_time(ALERTS{{alertstate="firing"}}[{within}])')
        return {item["metric"]["alertname"] for item in series}

    def wait_for(self, *alerts: str, meanwhile: Any = lambda: None) -> None:
        """Wait until each of the alerts has been firing."""
        missing = set(alerts)

        def have_fired() -> bool:
            meanwhile()
            missing.difference_update(self.list_fired("10s"))
            return not missing

        try:
            eventually(have_fired, "alerts")
        except AssertionError as error:
            error.add_note(f"missing: {missing}")
            raise
        self.untested -= set(alerts)


def export_metrics(member: Member) -> AbstractContextManager[None]:
    """Run node exporter for the member's own metrics, its clock, and its file system at /srv."""
    return member.while_running(
        # It reads the mounts of process 1.
        *("unshare", "--pid", "--fork", "--kill-child", "--mount-proc"),
        require_program("prometheus-node-exporter"),
        *("--collector.disable-defaults", "--collector.textfile", "--collector.time"),
        *("--collector.filesystem", "--collector.filesystem.mount-points-exclude=^/($|[^s]|s[^r])"),
        f"--collector.textfile.directory={guest.METRICS}",
    )
