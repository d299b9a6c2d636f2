"""Real programs that stay connected while imagegen changes their cluster."""
