"""Tests of imagegen.live.access."""
