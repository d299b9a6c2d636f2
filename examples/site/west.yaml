# One of two clusters that share base.yaml. Each machine needs a second disk with the serial "data".
cluster: west
domain: west.example.org
distribution: debian-13
members:
  - {name: west-1, address: 10.241.0.11}
  - {name: west-2, address: 10.241.0.12}
  - {name: west-3, address: 10.241.0.13}
network: {prefix: 24, gateway: 10.241.0.1, dns: [10.241.0.1]}
ssh: {user: ops}
client_endpoints: [etcd.west.example.org]

etcd:
  auto_compaction: 1h
  # etcd does not start unless the base's file system is mounted.
  data_directory: /srv/etcd

extra_user_data:
  - base.yaml
  - runcmd:
      - ufw allow proto tcp from 10.241.0.0/24 to any port 2379,2380
