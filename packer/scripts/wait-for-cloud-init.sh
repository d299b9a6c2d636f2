#!/bin/sh
# Wait until cloud-init has applied the build seed, because its changes must not run at the same
# time as the next scripts.
set -eu
status=0
# The command would wait forever if cloud-init was installed or cleaned during this boot.
if [ -e /run/cloud-init/status.json ]; then
    cloud-init status --wait >/dev/null || status=$?
fi
# Since cloud-init 23.4, exit status 2 means "done, with recoverable errors".
if [ "$status" -ne 0 ] && [ "$status" -ne 2 ]; then
    cloud-init status --long
    exit 1
fi
# cloud-init and install-etcd.sh would each pick any one of several seeds.
seeds=$(blkid --match-token LABEL=cidata --output device | xargs)
case $seeds in
*" "*)
    echo "several disks are labelled cidata: $seeds. Remove the template's Cloud-Init drive" >&2
    exit 1
    ;;
esac
