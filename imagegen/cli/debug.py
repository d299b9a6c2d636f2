"""The option ``--debug``, which every command has."""

import logging
import sys

from imagegen.base.debug import LOGGER

DEBUG_HELP = "Log each SSH command and request to standard error, with its duration."


class _StderrHandler(logging.Handler):
    """Writes to the present standard error, which a progress display replaces with its own."""

    def emit(self, record: logging.LogRecord) -> None:
        text = "".join(filter(str.isprintable, record.getMessage()))
        sys.stderr.write(f"debug: {text}\n")


def enable_debug_log(requested: bool) -> None:
    """Print imagegen's log. The logs of libraries stay off, because h2's would show tokens."""
    if requested:
        LOGGER.handlers = [_StderrHandler()]
        LOGGER.setLevel(logging.DEBUG)
