#!/bin/sh
# A substitute for open-vm-tools, which need VMware's hypervisor. The values come from QEMU's
# firmware configuration.
set -f
# shellcheck disable=SC2048,SC2086  # the command and its key arrive as one argument
set -- $*
changed=/var/lib/guestinfo
if [ "$1" = info-set ]; then
    key=$2
    shift 2
    mkdir -p $changed && printf %s "$*" >"$changed/$key"
    exit
fi
modprobe qemu_fw_cfg
cat "$changed/$2" 2>/dev/null || cat "/sys/firmware/qemu_fw_cfg/by_name/opt/$2/raw" 2>/dev/null ||
    { printf 'No value found' >&2; exit 1; }
