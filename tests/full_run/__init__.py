"""Run all slow suites, in as many calls as it takes.

    results   the tracked file with what has passed, and with which digest
    plugin    records each test as it ends, and leaves out those that have passed
    summary   one table of all suites

`make test-release` calls `python -m tests.full_run`.
"""
