"""Boot real virtual machines, to prove what imagegen promises of their first boot.

    drill        incidents in a running cluster, and their visible effects
    scenario     clusters with other seeds, disks and networks
    platforms    boots from the files of each kind of target
    selection    the tags and the guests of all of them
    report       the results of a run

The machines are those of :mod:`tests.harness.virtual`. `python -m tests.machines --help`.
"""
