"""Real etcd on loopback addresses, without privileges."""
