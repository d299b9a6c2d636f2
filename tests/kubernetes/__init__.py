"""Run real Kubernetes on a cluster with real systemd and etcd, without containers."""
