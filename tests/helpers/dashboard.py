"""Read the dashboard of a build, and colour its first row as Grafana does."""

import json
from collections.abc import Callable
from pathlib import Path


def read_panels(output: Path) -> list[dict]:
    """Return the panels of a cluster's output, with that cluster in their queries."""
    text = (output / "monitoring/dashboard.json").read_text()
    return json.loads(text.replace("$cluster", output.name))["panels"]


def read_colours(output: Path, query: Callable[[str], list[dict]]) -> dict[str, set[str]]:
    """Return the colours in each panel of the first row, by its title; none without data."""
    return {
        panel["title"]: {
            _choose_colour(panel, float(series["value"][1]))
            for series in query(panel["targets"][0]["expr"])
        }
        for panel in read_panels(output)
        if panel["type"] == "stat"
    }


def _choose_colour(panel: dict, value: float) -> str:
    steps = panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
    return [step for step in steps if step["value"] is None or step["value"] <= value][-1]["color"]
