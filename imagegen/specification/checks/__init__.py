"""Check settings that depend on each other. Each module has one subject."""
