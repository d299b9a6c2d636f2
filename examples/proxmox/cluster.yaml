# Three members on Proxmox VE; see `imagegen docs platforms proxmox-ve`.
cluster: demo
distribution: debian-13
members:
  - {name: demo-1, address: 10.240.0.11, mac: "52:54:00:f1:00:0b"}
  - {name: demo-2, address: 10.240.0.12, mac: "52:54:00:f1:00:0c"}
  - {name: demo-3, address: 10.240.0.13, mac: "52:54:00:f1:00:0d"}
network:
  prefix: 24
  gateway: 10.240.0.1   # your router on this bridge
  dns: [10.240.0.1]
targets: [proxmox]

# Without compaction, old revisions fill the quota. Remove this for Kubernetes.
etcd:
  auto_compaction: 1h
ssh:
  user: debian

# Your SSH key, for the image's default user (debian):
# ssh_authorized_keys: ["ssh-ed25519 AAAA... you@desk"]
