"""What every command begins with: a spec with its files, the options, and the store."""
