"""Reach the members with the system's ssh, and choose the way to each of their ports."""
