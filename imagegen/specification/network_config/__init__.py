"""Check whether cloud-init can apply a network-config, for each program that it supports."""
