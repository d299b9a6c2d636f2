"""Write scripts for running members, and bring changes to them over SSH."""
