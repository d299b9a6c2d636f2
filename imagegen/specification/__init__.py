"""Read the spec that the operator writes, and report every problem in it."""
