"""Take over a running cluster that imagegen has not built."""
