# Clients use a shared address, which keepalived or kube-vip moves to a healthy member. The members
# listen on all addresses of their machines, because the shared one can move at any time. This also
# works behind NAT: `address` is the machine's own address, and others connect to `peer_address` and
# `client_address`.
cluster: shared
members:
  - name: shared-1
    address: 192.0.2.21
    extra_addresses: &everybody [192.0.2.20]   # in every certificate
  - name: shared-2
    address: 192.0.2.22
    extra_addresses: *everybody
  - name: shared-3
    address: 192.0.2.23
    extra_addresses: *everybody
etcd:
  auto_compaction: 1h
  listen: any
  metrics: {port: 2381, at: member, tls: false}   # plain HTTP, for keepalived and Prometheus
