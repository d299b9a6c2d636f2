"""Findings about a running cluster. Each module checks one subject, without network access."""
