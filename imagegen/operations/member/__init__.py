"""Change the members of a running cluster."""
