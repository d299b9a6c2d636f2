#!/bin/sh
# Configures what only the cloud image has; mmdebstrap calls it as `cloud.sh ROOT`, after debian.sh.
#
# DEVICE and EFI_DEVICE are the partitions, METADATA_HOST is the suite's address on the LAN, and
# KERNEL_ARGUMENTS speed up emulation. List each difference from Debian's image in docs/tested.md.
set -eu
root=$1

# Undo the shortcuts that debian.sh takes for the lab's own image.
sed -i '/^datasource_list:/d; /locale/d' "$root/etc/cloud/cloud.cfg.d/01_debian_cloud.cfg"
chroot "$root" update-locale LANG=C.UTF-8
rm "$root/etc/.updated" "$root/var/.updated" "$root/etc/initramfs-tools/conf.d/guest"
sed -i '/^virtio_/d' "$root/etc/initramfs-tools/modules"
chroot "$root" update-initramfs -u

# Without KVM, udev can take longer than the 90 seconds that systemd waits for a device.
cat >"$root/etc/fstab" <<FSTAB
$DEVICE / ext4 rw,discard,errors=remount-ro,x-systemd.growfs 0 1
$EFI_DEVICE /boot/efi vfat defaults,umask=077,x-systemd.device-timeout=600 0 2
FSTAB
mkdir -p "$root/boot/efi"

# Guests must not contact the address of a real metadata service. cloud-init has settings for only
# some of these addresses, so they are replaced in its source.
addresses='169\.254\.169\.254|metadata\.google\.internal|instance-data\.:8773'
addresses="$addresses"'|\[fd00:ec2::254\]|\[[0-9a-f:]*a9fe:a9fe[^]]*\]'
grep -rlE --include='*.py' "$addresses" "$root/usr/lib/python3/dist-packages/cloudinit" |
    xargs sed -i -E "s/$addresses/$METADATA_HOST/g"
chroot "$root" py3compile --package cloud-init

# The terminal, the consoles and the time-out are those of the package grub-cloud-amd64.
mkdir -p "$root/etc/default/grub.d"
cat >"$root/etc/default/grub.d/10_cloud.cfg" <<CFG
GRUB_DISABLE_LINUX_UUID=true
GRUB_DISABLE_LINUX_PARTUUID=false
GRUB_CMDLINE_LINUX="\$GRUB_CMDLINE_LINUX $KERNEL_ARGUMENTS"
CFG
