"""Bring a change to the members, one after another: over SSH, or as scripts."""
