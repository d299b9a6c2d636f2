# Use this as cluster.yaml with providers/libvirt.tf or providers/proxmox.tf. These platforms do not
# assign addresses, so the members get them from the section `network`.
# They accept more user-data than EC2, so run: imagegen build cluster.yaml --limit 1000000
cluster: demo
distribution: debian-13
members:
  - {name: demo-1, address: 10.240.0.11, mac: "52:54:00:f2:00:0b"}
  - {name: demo-2, address: 10.240.0.12, mac: "52:54:00:f2:00:0c"}
  - {name: demo-3, address: 10.240.0.13, mac: "52:54:00:f2:00:0d"}
network:
  prefix: 24
  gateway: 10.240.0.1
  dns: [10.240.0.1]
targets: [terraform]
# `imagegen member send-keys` delivers the private keys, so Terraform never has them.
secrets: external

# Without compaction, old revisions fill the quota. Remove this for Kubernetes.
etcd:
  auto_compaction: 1h
ssh:
  user: debian

# That command needs your SSH key:
# ssh_authorized_keys: ["ssh-ed25519 AAAA... you@desk"]
