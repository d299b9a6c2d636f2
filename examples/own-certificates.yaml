# Three members with your own certificates, created with cfssl. In the directory of this file:
#   sh cfssl/make-certificates.sh certificates
# Before a build, imagegen checks their names, usages, chain, keys and dates.
# It does not sign any certificates for this cluster and does not need the CA key.
cluster: brought
members:
  - name: brought-1
    address: 10.240.1.11
    mac: "52:54:00:f1:00:0b"
  - name: brought-2
    address: 10.240.1.12
    mac: "52:54:00:f1:00:0c"
  - name: brought-3
    address: 10.240.1.13
    mac: "52:54:00:f1:00:0d"

network:
  prefix: 24
  gateway: 10.240.1.1
  dns: [10.240.1.1]

etcd:
  auto_compaction: 1h

pki:
  # One CA, and one certificate and key for each member, with the lab's file names.
  layout: lab
  imports:
    # Paths are relative to this file.
    ca_certificate: certificates/ca.pem
    members:
      brought-1:
        server: {certificate: certificates/brought-1.pem, key: certificates/brought-1-key.pem}
      brought-2:
        server: {certificate: certificates/brought-2.pem, key: certificates/brought-2-key.pem}
      brought-3:
        server: {certificate: certificates/brought-3.pem, key: certificates/brought-3-key.pem}
    client: {certificate: certificates/client.pem, key: certificates/client-key.pem}
