"""The programs of the scripts for running members: `apply`, `upgrade`, `restore` and `rescue`."""
