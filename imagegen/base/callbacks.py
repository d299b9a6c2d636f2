"""The default of the callbacks with which long work reports its progress."""


def do_nothing(*_report: object) -> None:
    """Ignore a report, for callers that do not show progress."""
