"""The program in every seed: first boot, and the check before each start of etcd."""
