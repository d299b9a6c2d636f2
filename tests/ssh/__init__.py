"""Tests of imagegen.ssh."""
