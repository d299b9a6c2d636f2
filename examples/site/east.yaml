# One of two clusters that share base.yaml. Each machine needs a second disk with the serial "data".
cluster: east
domain: east.example.org
distribution: debian-13
members:
  - {name: east-1, address: 10.240.0.11}
  - {name: east-2, address: 10.240.0.12}
  - {name: east-3, address: 10.240.0.13}
network: {prefix: 24, gateway: 10.240.0.1, dns: [10.240.0.1]}
ssh: {user: ops}
client_endpoints: [names]

etcd:
  auto_compaction: 1h
  # etcd does not start unless the base's file system is mounted.
  data_directory: /srv/etcd

extra_user_data:
  - base.yaml
  - runcmd:
      - ufw allow proto tcp from 10.240.0.0/24 to any port 2379,2380
