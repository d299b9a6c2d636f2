"""Build a cluster's seeds, and compare them with the last build."""
