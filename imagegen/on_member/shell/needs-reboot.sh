#!/bin/sh
# Succeed if the machine needs a reboot.
# Debian creates /run/reboot-required only with unattended-upgrades. So also look for a newer
# kernel of the same flavour, and for code that an update has replaced on the disk but that etcd
# still runs. Kernels have names such as 6.12.9-cloud-amd64 and 5.14.0-570.12.1.el9_6.x86_64.
# shellcheck disable=SC2012,SC2086  # each kernel's name is one word
[ ! -e /run/reboot-required ] || exit 0
etcd=$(systemctl show --value --property=MainPID etcd)
! grep -qsE '^[^ ]+ ..x. .* [(]deleted[)]$' "/proc/$etcd/maps" || exit 0
running=$(uname -r)
case $running in
  *.el[0-9]*) flavour="[.]el[0-9].*[.]${running##*.}" ;;
  *) flavour=$(echo "$running" | sed 's/.*[0-9]\(-[a-z]\)/\1/') ;;
esac
running=$(echo "$running" | sed "s/$flavour\$//")
installed=$(ls /boot | sed -n "s/^vmlinuz-\(.*[0-9]\)$flavour\$/\1/p")
[ "$(printf '%s\n' "$running" $installed | sort -V | tail -n 1)" != "$running" ]
