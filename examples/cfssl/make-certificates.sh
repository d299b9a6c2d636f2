#!/bin/sh
# Create the certificates for ../own-certificates.yaml in DIR, with cfssl.
# Unlike in the lab, each member has its own key, and a certificate with its address and
# localhost. All members have the same common name, which clients do not have, so that etcd can
# distinguish members from clients on the peer port.
set -eu

dir=${1:?usage: make-certificates.sh DIR}
here=$(CDPATH='' cd -- "$(dirname "$0")" && pwd)
umask 077
mkdir -p "$dir"
CDPATH='' cd -- "$dir"

cfssl gencert -loglevel=4 -initca "$here/ca-csr.json" | cfssljson -bare ca

sign() { # NAME PROFILE COMMON-NAME [HOSTS]
  printf '{"CN": "%s", "key": {"algo": "ecdsa", "size": 256}}' "$3" |
    cfssl gencert -loglevel=4 -ca=ca.pem -ca-key=ca-key.pem -config="$here/ca-config.json" \
      -profile="$2" -hostname="${4:-}" - |
    cfssljson -bare "$1"
}

for number in 1 2 3; do
  name=brought-$number
  sign "$name" member brought "$name,localhost,10.240.1.1$number,127.0.0.1,::1"
done
sign client client client
rm -f ./*.csr
