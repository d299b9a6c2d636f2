"""Measure how many planted bugs `make test` catches."""
