"""One module or package for each command that looks after a running cluster."""
