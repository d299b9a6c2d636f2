"""A client for etcd, over mutual TLS."""
