"""Make the SSH keys on the members follow the spec, without locking the operator out."""
