#!/bin/sh
# Gives a Debian root the traits of Rocky Linux 9's cloud image, except for SELinux. mmdebstrap calls
# it as `red_hat.sh ROOT`, after guest.sh. It needs python-3.9 of .ci/tools on PATH.
set -eu
root=$1

# Debian's own programs, such as cloud-init, keep Debian's Python.
use_python_3_9() {
    own=$(readlink "$root/usr/bin/python3")
    grep -rlIE '^#! ?/usr/bin/python3( |$)' "$root/usr/bin" "$root/usr/sbin" |
        xargs sed -i "1s/python3/$own/"
    cp -R "$(python-3.9 -c 'import sys; print(sys.prefix)')" "$root/opt/python"
    ln -sf /opt/python/bin/python3.9 "$root/usr/bin/python3"
    chroot "$root" /usr/bin/python3 -m compileall -q -x 'test|site-packages' /opt/python/lib/python3.9
}

configure_cloud_init() {
    cat >"$root/usr/lib/os-release" <<RELEASE
PRETTY_NAME="Debian with the components of Rocky Linux"
NAME="Rocky Linux"
ID=rocky
ID_LIKE="rhel centos fedora"
VERSION_ID=9.6
RELEASE
    # With `distro: rocky`, cloud-init would need D-Bus earlier than Debian's units start it.
    cat >"$root/etc/cloud/cloud.cfg.d/02_rocky.cfg" <<CFG
system_info:
  distro: debian
  default_user: {name: rocky, gecos: Cloud User, groups: [adm, systemd-journal]}
  network: {renderers: [network-manager], activators: [network-manager]}
CFG
    sed -i -E '/^ *- (apt.configure|apt.pipelining|grub.dpkg)$/d' "$root/etc/cloud/cloud.cfg"
}

remove_debian_traits() {
    chroot "$root" userdel backup
    chroot "$root" systemctl mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer
    rm -r "$root"/usr/bin/apt* "$root"/usr/bin/dpkg* "$root/usr/lib/apt"
    # mmdebstrap still needs this directory.
    echo 'R /var/lib/dpkg' >"$root/etc/tmpfiles.d/no-dpkg.conf"
}

use_python_3_9
configure_cloud_init
remove_debian_traits
sed -i 's|secure_path=.*|secure_path=/sbin:/bin:/usr/sbin:/usr/bin|' "$root/etc/sudoers"
