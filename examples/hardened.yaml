# A cluster with many options, each with its reason. Most clusters need only a few of them.
# `imagegen docs spec` lists all settings.
cluster: vault-etcd

# By default, the first build creates a random token and saves it in the store.
token: vault-etcd-2026-a

# The operating system of the machines. It determines the etcd version and its settings.
distribution: debian-13

# Bootstrap deadline. After it, a member with an empty data directory can only join a running
# cluster. Default: 30 days after the first build. Set a later time if the machines start later.
# bootstrap_until: "2027-06-30T00:00:00Z"

members:
  - name: vault-etcd-1
    # Clients use the first network, peers the second.
    address: 10.20.0.11
    client_address: 10.20.0.11
    peer_address: 10.30.0.11
    # Additional names and addresses for clients, included in the certificates.
    dns_names: [vault-etcd-1.example.org, etcd.example.org]
    extra_addresses: [10.20.0.10]
    mac: "52:54:00:20:00:11"
    interface: lan0 # with `mac`: the new name of this NIC
    nics:
      - mac: "52:54:00:30:00:11"
        interface: peer0
        addresses: [10.30.0.11/24]
        mtu: 9000
    # Raise this number to run first boot again on this member.
    generation: 1
  - name: vault-etcd-2
    address: 10.20.0.12
    client_address: 10.20.0.12
    peer_address: 10.30.0.12
    dns_names: [vault-etcd-2.example.org, etcd.example.org]
    extra_addresses: [10.20.0.10]
    mac: "52:54:00:20:00:12"
    interface: lan0
    nics:
      - mac: "52:54:00:30:00:12"
        interface: peer0
        addresses: [10.30.0.12/24]
        mtu: 9000
  - name: vault-etcd-3
    address: 10.20.0.13
    client_address: 10.20.0.13
    peer_address: 10.30.0.13
    dns_names: [vault-etcd-3.example.org, etcd.example.org]
    extra_addresses: [10.20.0.10]
    mac: "52:54:00:20:00:13"
    interface: lan0
    nics:
      - mac: "52:54:00:30:00:13"
        interface: peer0
        addresses: [10.30.0.13/24]
        mtu: 9000

network:
  prefix: 24
  gateway: 10.20.0.1
  dns: [10.20.0.53, 10.20.1.53]
  search: [example.org]
  routes:
    - {to: 10.99.0.0/16, via: 10.20.0.254, metric: 50}
  mtu: 1500
  vlan: 120 # VLAN of the first NIC, for these addresses
  renderer: netplan # the network tool in the image; others lose VLANs or routes

etcd:
  data_directory: /var/lib/etcd/data
  client_port: 2379
  peer_port: 2380
  heartbeat_interval_ms: 150
  election_timeout_ms: 1500
  quota: 8GiB
  auto_compaction: 1h
  # Metrics and health checks for Prometheus, on the client address. Prometheus needs a client
  # certificate. With `tls: false`, every program that can reach the port can read them.
  metrics:
    at: member # or loopback, for programs on the same machine
    port: 2381
  settings:
    ETCD_LOG_LEVEL: warn
    ETCD_TLS_MIN_VERSION: TLS1.2
    # Compare the members' data after each compaction. A difference stops all writes.
    ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED: "true"

install:
  mode: package
  packages: [etcd-server, etcd-client]
  extra_packages: [chrony]
  minimum_version: "3.5.10"
  apt:
    mirror: http://mirror.example.org/debian
    security_mirror: http://mirror.example.org/debian-security
    proxy: http://proxy.example.org:3128

# First boot formats this disk if it is blank. etcd does not start without it.
data_disk:
  device: /dev/disk/by-id/virtio-etcd-data
  label: etcd-data
  mount_point: /var/lib/etcd

# When the member is healthy, remove cloud-init's copies of the private keys and disable cloud-init.
# To read a new seed later, delete /etc/cloud/cloud-init.disabled. Default: keep.
after_boot: scrub

# Private keys are not in user-data but on a separate disk for each member, keys.iso. First boot
# accepts only keys that match the certificates in user-data.
# Alternatives: embed (in user-data), external (you copy them to the member).
secrets: split

# SSH keys for the image's default user, and an additional user.
ssh_authorized_keys:
  - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBv3yIYAWYpXjCtHbIVUFxIrgvLBTUBMyOBMfCDdeDFR ops@example.org
users:
  - name: operator
    ssh_authorized_keys:
      - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBv3yIYAWYpXjCtHbIVUFxIrgvLBTUBMyOBMfCDdeDFR ops@example.org
    groups: [adm]
    sudo: true
    shell: /bin/bash

# Commands with --ssh log in as this user.
ssh:
  user: debian

ntp:
  servers: [10.20.0.123]
  pools: [pool.ntp.example.org]

# Additional entries for /etc/hosts, which always contains the members.
hosts:
  - {address: 10.20.0.1, names: [gateway.example.org, gateway]}

# Additional cloud-config. It cannot override imagegen's own settings.
extra_user_data:
  timezone: Etc/UTC
  packages: [tcpdump]
  write_files:
    - path: /etc/sysctl.d/90-panic.conf
      owner: root:root
      permissions: "0644"
      content: |
        kernel.panic = 10
  runcmd:
    - [sysctl, --system]

pki:
  # One CA for server and client certificates, and another CA for peer certificates.
  layout: separate
  algorithm: ecdsa-p384
  ca_days: 3650
  leaf_days: 397
  directory: /etc/etcd/pki
  files:
    ca: client-ca.pem
    server: server.pem
    server_key: server-key.pem
    peer_ca: peer-ca.pem
    peer: peer.pem
    peer_key: peer-key.pem

# Each client has its own key. `common_name` is its etcd user.
clients:
  - name: kube-apiserver
    common_name: kube-apiserver
    days: 365
  - name: prometheus
  - name: backup
    days: 90
