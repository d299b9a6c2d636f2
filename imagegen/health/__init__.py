"""Ask a running cluster about its state, and judge the answers."""
