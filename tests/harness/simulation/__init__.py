"""A cluster in memory: etcd, the network, time and systemd are simulated."""
