"""Run a script on a member, and read the result that it reports in its last line."""

import json
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.documents.env_file import parse_env
from imagegen.documents.output_names import SCRIPT
from imagegen.on_member.common.contract import ScriptResult
from imagegen.rollout.events import KINDS_VARIABLE
from imagegen.rollout.hosts import LOST, SshHost
from imagegen.rollout.plan import ScriptFolder
from imagegen.store.received import Delivery

#: The variable that asks a script for its result, and the beginning of that line.
RESULT_REQUEST, RESULT_PREFIX = "IMAGEGEN_RESULT=1", "imagegen-result "


def run_for_result(
    host: SshHost,
    folder: ScriptFolder,
    say: Callable[[str, str], object],
    *,
    arguments: Sequence[str] = (),
    variables: Sequence[str] = (),
    files: Iterable[Path] = (),
) -> ScriptResult:
    """Run the script in a member's folder, and pass each line and its kind to ``say``."""
    name, lines, results = folder.name, [""], list[ScriptResult]()

    def receive(line: str) -> None:
        if line.startswith(RESULT_PREFIX):
            with suppress(ValueError):  # the connection was lost within this line
                results.append(json.loads(line.removeprefix(RESULT_PREFIX)))
        else:
            text, kind = _split_kind(line.removeprefix("imagegen: ").removeprefix(f"{name}: "))
            lines.append(text)
            say(text, kind)

    command = (*variables, RESULT_REQUEST, f"{KINDS_VARIABLE}=1", "sh", SCRIPT, *arguments)
    status = host.run_script(folder, command, receive, files)
    if status == LOST:
        message = (
            "the SSH connection was lost; if the script has already started, it will keep running"
            " on the member"
        )
        raise ImagegenError(message, where=name)  # the caller knows whether a repeat is safe
    result = results[-1] if results else _guess_result(lines, status)
    if result["state"] == "failed":
        raise ImagegenError(
            result["error"], where=name, hint=result["hint"], kind=result.get("kind", "")
        )
    return result


def _split_kind(line: str) -> tuple[str, str]:
    if match := re.fullmatch(r"(.*) \[([a-z-]+)\]", line):
        return match[1], match[2]
    return line, ""


def _guess_result(lines: Sequence[str], status: int) -> ScriptResult:
    """Return the result of a script that did not start or was killed."""
    if not status:
        return {"state": "done" if lines[-1] == "done" else "waiting"}
    hints = (line.removeprefix("hint: ") for line in lines if line.startswith("hint: "))
    errors = [line for line in lines if line and not line.startswith("hint: ")]
    error = errors[-1] if errors else f"the script failed with exit status {status}"
    return {"state": "failed", "error": error, "hint": next(hints, "")}


def read_confirmed(result: ScriptResult) -> Delivery:
    """Return what a member has confirmed to have."""
    lines = result.get("lines", {})
    return Delivery(
        settings={name: parse_env(line).get(name, "") for name, line in lines.items()},
        files=result.get("digests", {}),
        programs=result.get("programs", ""),
    )
