# A cluster for production: see `imagegen docs production`.
# Change each value that is marked REPLACE, also in base.yaml. Decide on each CHOICE.
cluster: demo

# REPLACE: three or five VMs with fixed addresses, each on its own host and on an SSD.
members:
  - {name: demo-1, address: 10.240.0.11}
  - {name: demo-2, address: 10.240.0.12}
  - {name: demo-3, address: 10.240.0.13}

# REPLACE: the members' network.
network:
  prefix: 24
  gateway: 10.240.0.1
  dns: [10.240.0.1]

distribution: debian-13

# REPLACE: the public SSH keys of two people, each as the whole line of its .pub file.
# If one workstation is lost, the other key is the way in.
ssh_authorized_keys:
  - FIRST_SSH_KEY
  - SECOND_SSH_KEY

# Commands with --ssh log in as the image's default user.
ssh:
  user: debian

# The firewall, and etcd's priority.
extra_user_data:
  - base.yaml

etcd:
  # Without compaction, old revisions fill the quota. Remove this for Kubernetes, which compacts.
  auto_compaction: 1h
  # CHOICE: let etcd compare the members' data after each compaction. Without this, a member with
  # wrong data keeps serving it. With this, a difference stops all writes until you have repaired it.
  # From etcd 3.6 on, the setting is `ETCD_FEATURE_GATES: CompactHashCheck=true`.
  # settings: {ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED: "true"}

# CHOICE: a blank second disk for etcd's data. Adding it later means replacing each member.
# data_disk: {device: /dev/disk/by-id/virtio-etcd-data}

# The members make a backup every six hours, and restore one as a test every week.
backup:
  repository: s3:https://s3.example.org/etcd-backups  # REPLACE: your bucket
  password_file: restic-password
  environment_file: restic.env
  keep: {hourly: 24, daily: 14, monthly: 6}
  # CHOICE: the CA of the S3 server, if it is a private one.
  # ca_file: s3-ca.pem

# Without a `url`, this does not renew anything. It only reports expiry dates and etcd's alarms.
renewal: {}

# Prometheus reads those reports, the backups' state and the free space from node exporter.
install:
  extra_packages: [prometheus-node-exporter]

# Each client gets its own certificate, with access to all keys.
clients:
  - name: prometheus
  - name: app  # REPLACE: one entry for each of your programs
