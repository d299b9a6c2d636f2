"""What a command is given: specs with the files that they name, snapshots, and options."""
