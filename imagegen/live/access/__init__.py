"""Reach the members, directly or through SSH. No other code opens a connection to them."""
