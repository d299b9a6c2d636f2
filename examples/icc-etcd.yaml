# Five members with static addresses and one CA. The token and the names of the certificate files
# are those of the tutorial Kubernetes the Hard Way, but each member has its own key. For real
# machines, also set `distribution` and `ssh_authorized_keys`.
cluster: icc-etcd
token: etcd-cluster-0

members:
  - name: icc-etcd-1
    address: 10.240.0.11
    mac: "52:54:00:f0:00:0b"
  - name: icc-etcd-2
    address: 10.240.0.12
    mac: "52:54:00:f0:00:0c"
  - name: icc-etcd-3
    address: 10.240.0.13
    mac: "52:54:00:f0:00:0d"
  - name: icc-etcd-4
    address: 10.240.0.14
    mac: "52:54:00:f0:00:0e"
  - name: icc-etcd-5
    address: 10.240.0.15
    mac: "52:54:00:f0:00:0f"

network:
  prefix: 24
  gateway: 10.240.0.1
  dns: [10.240.0.1] # members need DNS to find the package mirror

pki:
  # Uses ca.pem, kubernetes.pem and kubernetes-key.pem in /etc/etcd.
  layout: lab
