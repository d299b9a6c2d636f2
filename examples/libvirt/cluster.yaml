# Three members on one host with libvirt; see `imagegen docs platforms libvirt`.
cluster: demo
distribution: debian-13
members:
  - {name: demo-1, address: 10.240.0.11, mac: "52:54:00:f0:00:0b"}
  - {name: demo-2, address: 10.240.0.12, mac: "52:54:00:f0:00:0c"}
  - {name: demo-3, address: 10.240.0.13, mac: "52:54:00:f0:00:0d"}
network:
  prefix: 24
  gateway: 10.240.0.1   # the host's address in network.xml, where libvirt provides routing and DNS
  dns: [10.240.0.1]
targets: [libvirt]

# Without compaction, old revisions fill the quota. Remove this for Kubernetes.
etcd:
  auto_compaction: 1h
ssh:
  user: debian

# Your SSH key, for the image's default user (debian):
# ssh_authorized_keys: ["ssh-ed25519 AAAA... you@desk"]
