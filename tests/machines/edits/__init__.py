"""Edit the spec of a running cluster, and follow the hints."""
