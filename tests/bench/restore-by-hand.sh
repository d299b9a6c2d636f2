#!/bin/sh
# Restore a single member without imagegen: restore-by-hand.sh HOST SNAPSHOT ETCDCTL
# Run it in the folder with etcdctl.env.
set -eu
host=$1 snapshot=$2 etcdctl=$3

ssh "root@$host" 'systemctl stop etcd && cat >/var/lib/snapshot.db' <"$snapshot"
ssh "root@$host" sh -e <<'END'
. /etc/default/etcd
cd "$ETCD_DATA_DIR"
/opt/etcd/current/etcdutl snapshot restore /var/lib/snapshot.db --data-dir new \
  --name "$ETCD_NAME" --initial-cluster "$ETCD_INITIAL_CLUSTER" \
  --initial-cluster-token "$ETCD_INITIAL_CLUSTER_TOKEN" \
  --initial-advertise-peer-urls "$ETCD_INITIAL_ADVERTISE_PEER_URLS"
mv member old
mv new/member .
chown -R etcd: member
rm /var/lib/snapshot.db
systemctl start etcd
END

set -a
# shellcheck source=/dev/null
. ./etcdctl.env
"$etcdctl" --command-timeout=15m endpoint health
