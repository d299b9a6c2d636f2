"""Boot real machines, to prove what imagegen promises of their first boot and their life.

    selection       how a module declares its scenarios, with their tags and guests
    test_scenarios  runs each of them as a test
    plugin          pytest's option --scenarios, and the reports
    drill           checks of a running cluster, and incidents in it
    platforms       boots from the files of each kind of target

The machines are those of :mod:`tests.harness.virtual`.
"""
