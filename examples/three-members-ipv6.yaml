# Three members on an IPv6-only network.
cluster: six
members:
  - name: six-1
    address: "2001:db8:0:f0::11"
    mac: "52:54:00:f6:00:11"
  - name: six-2
    address: "2001:db8:0:f0::12"
    mac: "52:54:00:f6:00:12"
  - name: six-3
    address: "2001:db8:0:f0::13"
    mac: "52:54:00:f6:00:13"

network:
  prefix: 64
  gateway: "fe80::1" # IPv6 routers often have only a link-local address
  dns: ["2001:db8::53"]

etcd:
  auto_compaction: 1h

distribution: debian-13
