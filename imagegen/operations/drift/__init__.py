"""What the members really have: their reports, the differences from spec and store, and repairs."""
