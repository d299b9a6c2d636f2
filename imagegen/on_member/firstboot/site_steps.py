"""Let the site's own cloud-config prepare the machine before etcd is installed."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.paths import locate
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.firstboot.cloud_init import add_site_error, wait_for_cloud_init
from imagegen.on_member.firstboot.site_log import read_logged_errors


def wait_for_site(config: FirstBootConfig, progress: Progress) -> None:
    """Wait until cloud-init has finished, and record its errors."""
    # Once etcd may start, systemd runs cloud-init's last stage only after etcd is ready.
    signals = Path(config["gate"]), locate(config, "run/imagegen-site-ready")
    wait_for_cloud_init(progress, config["site_seconds"], *signals)
    errors = read_logged_errors(config) if "site_log" in config else []
    with suppress(OSError, ValueError):
        result = json.loads(locate(config, "run/cloud-init/result.json").read_text())
        errors = errors or result["v1"]["errors"]
    for problem in errors:
        add_site_error(progress, f"cloud-init failed: {problem}")
