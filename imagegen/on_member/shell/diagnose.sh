#!/bin/sh
# Print why a member may not serve. The arguments are six paths, and then the peers' addresses.
marks=$1 state=$2 disabled=$3 dropin=$4 etc=$5 data=$6
shift 6
PATH=$PATH:/usr/sbin:/sbin
label() { sed "s/^/imagegen-$1 /"; }
try_as_root() { "$@" || sudo -n "$@"; }
# A user who may not read the system's journal gets no lines, but not always an error.
read_journal() {
  if [ -n "$(journalctl --quiet --system --lines=1)" ]; then journalctl "$@"; else sudo -n journalctl "$@"; fi
}
exec 2>/dev/null

for peer; do ip -oneline route get "$peer" | label route; done
grep -rliE '^[^#]*(inet6? +dhcp|dhcp[46]?[:=] *(yes|true|ipv)|method=auto)' \
  "$etc/network/interfaces" "$etc/network/interfaces.d" "$etc/netplan" "$etc/systemd/network" \
  "$etc/NetworkManager/system-connections" | label dhcp-file
[ ! -e "$disabled" ] || echo yes | label disabled
# shellcheck disable=SC2012  # imagegen has chosen these names
ls "$state" | sed -n 's/^finished-//p' | label last-seed
label last-seed <"$etc/imagegen/seed"
if [ -e "$marks/../boot-finished" ] && [ -e "$marks/config_write_files" ] && [ -e "$dropin" ]; then
  for module in runcmd scripts_user; do
    [ -e "$marks/config_$module" ] || echo "$module" | label missing-module
  done
elif [ -e "$marks/../boot-finished" ] && [ ! -e "$marks/config_write_files" ]; then
  grep -q ^ETCD_NAME= "$etc/default/etcd" || echo write_files | label missing-module
fi
if systemctl is-active --quiet etcd; then
  head -n 1 "$state/ran" | label last-start
else
  try_as_root head -n 1 "$state/ran" | label last-start
  try_as_root ls -d "$data/member" | label data
  systemctl list-jobs --no-legend | label job
  read_journal --quiet --boot --unit=etcd --lines=200 --output=cat | label log
fi
