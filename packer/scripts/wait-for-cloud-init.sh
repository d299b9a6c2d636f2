#!/bin/sh
# Wait until cloud-init has applied the build seed, because its changes must not run at the same
# time as the next scripts.
set -eu
# Since cloud-init 23.4, exit status 2 means "done, with recoverable errors".
status=0
cloud-init status --wait >/dev/null || status=$?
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
