#!/bin/sh
# Make etcd defragment its database at the next start, unless its settings already do so.
# The drop-in removes itself after that start.
settings=$1 variable=$2
dropin=/etc/systemd/system/etcd.service.d/90-imagegen-defrag.conf

grep -q BOOTSTRAP_DEFRAG "$settings" && exit
mkdir -p "$(dirname "$dropin")"
printf '[Service]\nEnvironment=%s=1\nExecStartPost=+-/bin/rm -f %s\n' "$variable" "$dropin" >"$dropin"
sync "$dropin"
