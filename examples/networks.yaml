# Rented machines with a typical network of hosting providers: each has a single address (prefix
# 32), and its router is outside its network. The third machine has two bonded NICs, which the
# `network` settings do not support. `imagegen check` validates its own network-config.
cluster: rented
members:
  - name: rented-1
    address: 198.51.100.11
    mac: "52:54:00:51:00:11"
  - name: rented-2
    address: 198.51.100.78
    mac: "52:54:00:51:00:78"
  - name: rented-3
    address: 203.0.113.13
    network_config:
      version: 2
      ethernets:
        first: {match: {macaddress: "52:54:00:51:00:13"}, set-name: first}
        second: {match: {macaddress: "52:54:00:51:01:13"}, set-name: second}
      bonds:
        bond0:
          interfaces: [first, second]
          parameters: {mode: active-backup, mii-monitor-interval: 100}
          addresses: [203.0.113.13/32]
          routes: [{to: 0.0.0.0/0, via: 198.51.100.1, on-link: true}]
          nameservers: {addresses: [198.51.100.53]}
network:
  prefix: 32
  gateway: 198.51.100.1
  dns: [198.51.100.53]
  renderer: netplan   # the network tool of most cloud images
etcd:
  auto_compaction: 1h
