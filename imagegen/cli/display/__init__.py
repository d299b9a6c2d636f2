"""Print text, tables and progress."""
