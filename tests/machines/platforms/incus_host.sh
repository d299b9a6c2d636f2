#!/bin/sh
# Runs incusd in new mount and PID namespaces. All changes are in the working directory.
#     incus_host.sh SYSTEM CGROUP
# SYSTEM is a root directory with Incus. The daemon's socket is in the folder state.
set -eu

if [ "$1" != inside ]; then
    mkdir upper overlay root state
    mount -t overlay overlay -o "lowerdir=$1,upperdir=upper,workdir=overlay" root
    echo 0 >"$2/cgroup.procs"
    exec unshare --cgroup --uts --ipc sh "$0" inside
fi

mkdir -p root/var/lib/incus
mount --bind state root/var/lib/incus
cd root
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir -p dev/pts dev/shm dev/.lxc/proc
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
# incusd must not change the settings of the real kernel. Containers need one complete proc.
for part in kernel fs vm user; do
    mount --bind -o ro proc/sys/$part proc/sys/$part
done
mount -t proc proc dev/.lxc/proc

pivot_root . mnt
cd /
umount --lazy /mnt
mount --make-rshared /
mkdir /sys/fs/cgroup/daemon
echo 0 >/sys/fs/cgroup/daemon/cgroup.procs
env -i PATH=/usr/libexec/incus:/usr/sbin:/usr/bin /usr/libexec/incus/incusd &
wait
