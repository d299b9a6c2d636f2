#cloud-config
# Each new machine of cluster.yaml applies this file at its first boot. Running members do not.
packages: [ufw]

runcmd:
  # Allow SSH before the firewall is enabled. If the spec sets `ssh.port`, write that port here.
  - ufw allow 22/tcp
  # REPLACE: the members' network, which must also cover the addresses of later members.
  - ufw allow proto tcp from 10.240.0.0/24 to any port 2379,2380
  # REPLACE: the network of your programs. imagegen needs only SSH if you pass --ssh.
  - ufw allow proto tcp from 10.240.1.0/24 to any port 2379
  # REPLACE: Prometheus. Without port 9100, it has no alerts for backups, certificates and disks.
  - ufw allow proto tcp from 10.240.0.5 to any port 2379,9100
  # This closes all other ports. If the machines also run Patroni or another service, allow its
  # ports first. Do not use ufw with Kubernetes or another firewall.
  - ufw --force enable

write_files:
  - path: /etc/systemd/system/etcd.service.d/50-priority.conf
    content: |
      [Service]
      # A member that waits for the CPU or the disk misses heartbeats, which causes elections.
      Nice=-10
      CPUWeight=1000
      # Only some I/O schedulers, such as BFQ, honour these.
      IOSchedulingClass=best-effort
      IOSchedulingPriority=0
      IOWeight=1000
      # If memory runs out, the kernel kills almost any other process first.
      OOMScoreAdjust=-999
  # Debian's list of file systems that node exporter ignores, without /mnt and /media.
  - path: /etc/default/prometheus-node-exporter
    content: |
      ARGS="--collector.filesystem.mount-points-exclude=^/(dev|proc|run|sys|var/lib/docker/.+|var/lib/containers/storage/.+)($|/)"
