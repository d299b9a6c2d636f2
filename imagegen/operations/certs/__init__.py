"""Renew, revoke and publish certificates, and replace a CA."""
