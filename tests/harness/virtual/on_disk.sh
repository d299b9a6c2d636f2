#!/bin/sh
# Runs a script as root in the system on a raw disk with partitions, whose first is the root:
#     unshare --mount --net --pid --fork on_disk.sh DISK FOLDER SCRIPT
# The script finds FOLDER at /mnt and the whole disk at $DISK. It cannot start services.
set -eu
DISK=$(losetup --find --show --partscan "$1")
export DISK
# The kernel detaches the device when the last mount is gone, which is when the namespace ends.
trap 'losetup --detach "$DISK"' EXIT
partx --update "$DISK"

# udev may not be running, so the system gets its own /dev.
add_device() { # NAME
    IFS=: read -r major minor <"/sys/class/block/$1/dev"
    mknod "/media/dev/$1" b "$major" "$minor"
}
name=${DISK#/dev/}
mount -t tmpfs tmpfs /media
mkdir -p /media/root /media/dev/disk/by-partuuid /media/dev/pts
cp -a /dev/null /dev/zero /dev/urandom /media/dev
ln -s /proc/self/fd /media/dev/fd
add_device "$name"
for partition in "/sys/class/block/$name"p*; do add_device "${partition##*/}"; done
ln -s "../../${name}p1" "/media/dev/disk/by-partuuid/$(sfdisk --part-uuid "$1" 1 | tr A-F a-f)"

# GRUB reads the name of the root device from the list of mounts.
mount --bind /media/dev /dev
root=/media/root
mount "${DISK}p1" $root
mount --bind /dev $root/dev
mount --bind "$2" $root/mnt
mount -t proc proc $root/proc
mount --rbind /sys $root/sys
mount -t tmpfs tmpfs $root/run
chroot $root sh -euc "$3"
umount --lazy $root
sync --file-system "$1"
