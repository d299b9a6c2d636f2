#!/bin/sh
# Configures a new Debian root directory like Debian's cloud images: without host name, keys or
# machine ID. mmdebstrap runs it as `debian.sh ROOT`.
#
# DEVICE is the device of the root file system, DATASOURCES the list for cloud-init.
set -eu
root=$1

cat >"$root/etc/cloud/cloud.cfg.d/01_debian_cloud.cfg" <<CFG
datasource_list: [$DATASOURCES]
# The only locale that exists without locale-gen. With en_US, cloud-init fails on Debian 12.
locale: C.UTF-8
CFG

# mmdebstrap copies these files from the host.
rm -f "$root/etc/resolv.conf" "$root/etc/hostname"
# Debian 12's cloud images have this file, but its minimal system does not.
echo "127.0.0.1 localhost" >"$root/etc/hosts"
# Every machine generates its own host keys.
rm -f "$root"/etc/ssh/ssh_host_*
# Mark the caches in /etc and /var as up to date, so that first boot does not rebuild them.
touch "$root/etc/.updated" "$root/var/.updated"

echo "$DEVICE / ext4 errors=remount-ro 0 1" >"$root/etc/fstab"
# Network services report the name servers to systemd-resolved, if it is installed.
if [ -e "$root/usr/lib/systemd/systemd-resolved" ]; then
    ln -s ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
fi
# netplan only writes the configuration, and networkd is not enabled by default.
if [ -e "$root/usr/sbin/netplan" ]; then
    chroot "$root" systemctl enable systemd-networkd.service
fi

# Booting needs only the disk driver. The default, "most" modules, takes seconds longer to unpack
# without KVM.
cat >"$root/etc/initramfs-tools/conf.d/guest" <<CONF
MODULES=list
FSTYPE=ext4
CONF
printf '%s\n' virtio_pci virtio_blk >>"$root/etc/initramfs-tools/modules"
chroot "$root" update-initramfs -u
