"""The released versions, and how their files are stored."""
