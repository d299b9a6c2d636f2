"""The scripts in packer/scripts, tested without a virtual machine."""
