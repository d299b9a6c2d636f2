# Three members for Terraform or OpenTofu. The platform has to assign these addresses.
cluster: demo
distribution: debian-13
members:
  - {name: demo-1, address: 192.0.2.11}
  - {name: demo-2, address: 192.0.2.12}
  - {name: demo-3, address: 192.0.2.13}
targets: [terraform]

# Without compaction, old revisions fill the quota. Remove this for Kubernetes.
etcd:
  auto_compaction: 1h

# `imagegen member send-keys` needs your SSH key. Debian's user is admin on AWS, and root on Hetzner.
# ssh_authorized_keys: ["ssh-ed25519 AAAA... you@desk"]
# ssh: {user: debian}
