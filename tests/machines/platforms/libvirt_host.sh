#!/bin/sh
# Turns new mount, network and PID namespaces into a host on which libvirt was just installed, with
# an ordinary user who may use sudo. All changes are in the folder WORK.
#     libvirt_host.sh WORK USER PACKAGES
# PACKAGES is served over HTTP, as the package source of the guests. A second call with the same
# WORK is the next boot of that host.
set -eu
work=$1 user=$2 packages=$3

mkdir -p "$work/etc" "$work/overlay"
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$work/etc,workdir=$work/overlay" /etc
for folder in /run /var/cache/libvirt /var/lib/libvirt /var/log; do
    mkdir -p "$work/host$folder"
    mount --bind "$work/host$folder" $folder
done
mkdir -p /var/lib/libvirt/images /var/log/libvirt
# libvirt reads the network interfaces of this namespace from /sys. The new mount has no cgroups.
mount -t sysfs sysfs /sys
ip link set lo up
mount --bind /dev/null /etc/resolv.conf 2>/dev/null || true
if [ "${ACCELERATOR:?}" != kvm ] && [ -e /dev/kvm ]; then
    mount --bind /dev/null /dev/kvm
fi

if ! id "$user" 2>/dev/null; then
    # Ignore the machines, networks and pools of the real host.
    rm -rf /etc/libvirt/qemu /etc/libvirt/storage
    mkdir /etc/libvirt/qemu
    useradd --home-dir "$work/home" --shell /bin/bash "$user"
    chown -R "$user:" "$work/home"
    echo "$user ALL=(ALL) NOPASSWD: ALL" >"/etc/sudoers.d/$user"

    # Debian grants access to group libvirt through polkit, which needs a login manager. Here the
    # permissions of the socket do the same.
    printf '%s\n' 'auth_unix_rw = "none"' 'unix_sock_group = "libvirt"' \
        'unix_sock_rw_perms = "0770"' >>/etc/libvirt/libvirtd.conf
    printf '%s\n' 'cgroup_controllers = []' 'namespaces = []' >>/etc/libvirt/qemu.conf
fi
virtlogd &
libvirtd &
python3 -m http.server --directory "$packages" 80 &
wait
