"""Build a cluster: create its files, list them in a manifest, and write all of them or none."""
