"""Find in etcd's log why it has exited."""

from __future__ import annotations

import json

from imagegen.on_member.common.processes import run_program

#: Advice for the operator, by a part of the last message that etcd logged before it exited.
ADVICE = {
    "no space left": "free up data disk space",
    "too many learner members": "run `imagegen upgrade` again to fix this",
    "disallowed v2 WAL": "the WAL contains v2 API requests",
    "unmarshal should never fail": "the WAL contains v2 API requests",
    "unexpected non-metadata legacy v2 request": "the WAL contains v2 API requests",
    "failed to unmarshal raft entry": "the WAL contains a damaged entry",
}


def explain_exit(invocation: str) -> str:
    """Return the last error of an invocation of etcd, with advice if there is any."""
    match = f"_SYSTEMD_INVOCATION_ID={invocation}"
    _, log = run_program("journalctl", "--no-pager", "--output=cat", "--lines=200", match)
    error = find_last_error(log.splitlines())
    advice = next((ADVICE[part] for part in ADVICE if part in error), "")
    return f"{error} ({advice})" if advice else error


def find_last_error(lines: list[str]) -> str:
    """Return the message that explains etcd's exit, from a log in any of etcd's formats."""
    messages = [parse_log_line(line) for line in reversed(lines)]
    fatal = (text for level, text in messages if level in ("fatal", "panic"))
    # If a setting is invalid, etcd's last message is only a warning.
    return next(fatal, messages[0][1] if messages else "etcd logged no message")


def parse_log_line(line: str) -> tuple[str, str]:
    """Return level and text of a line in etcd's log."""
    try:
        entry = json.loads(line)
        return entry["level"], ": ".join(filter(None, (entry["msg"], entry.get("error"))))
    except (ValueError, KeyError, TypeError):
        return line.partition(": ")[0], line
