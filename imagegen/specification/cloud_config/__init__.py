"""Checks for faults that cloud-init accepts, but that affect sh, useradd or mkfs."""
