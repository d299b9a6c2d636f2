"""Write metrics for node exporter, whose user owns their directory."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path

from imagegen.on_member.common.contract import Sample
from imagegen.on_member.common.files import write_file


def write_metrics(path: Path, labels: dict[str, str], samples: Iterable[Sample]) -> None:
    """Replace a file of metrics that all have these labels, if this machine has node exporter."""
    lines = []
    for name, own_labels, value in samples:
        pairs = (f"{label}={json.dumps(text)}" for label, text in (labels | own_labels).items())
        lines.append(f"imagegen_{name}{{{','.join(pairs)}}} {value}\n")
    if path.parent.is_dir():
        write_file(path, "".join(lines))
