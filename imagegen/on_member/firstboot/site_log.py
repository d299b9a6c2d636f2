"""Find the errors of the site's cloud-config in cloud-init's log, which outlives a reboot."""

from __future__ import annotations

import re
from contextlib import suppress

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.paths import CONFIG, locate


def read_logged_errors(config: FirstBootConfig) -> list[str]:
    """Return the first line of each failure, from the boot that has written this seed's files."""
    log = ""
    with suppress(OSError):
        log = locate(config, config["site_log"].lstrip("/")).read_text(errors="replace")
    start = log.rfind("[DEBUG]: Running module bootcmd", 0, log.rfind(f"Writing to {CONFIG}"))
    pattern = r"\[(?:WARNING|ERROR)\]: (Fail.*|Running module .*)"
    lines = re.findall(pattern, log[max(start, 0) :])
    return list(dict.fromkeys(re.sub(r" \(<module .*>\)", "", line) for line in lines))
