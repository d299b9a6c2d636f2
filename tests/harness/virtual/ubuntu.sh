#!/bin/sh
# Makes a Debian root behave like Ubuntu 26.04's cloud image, with Debian's own packages. mmdebstrap
# calls it as `ubuntu.sh ROOT`, after guest.sh, whose package source it replaces.
set -eu
root=$1
codename=resolute

use_rust_programs() {
    # Ubuntu 26.04 keeps these programs of GNU.
    for program in $(chroot "$root" coreutils --list | grep -vxE 'coreutils|cp|df|mv|rm|true'); do
        [ ! -e "$root/usr/bin/$program" ] || ln -sf coreutils "$root/usr/bin/$program"
    done
    ln -sf sudo-rs "$root/usr/bin/sudo"
    chroot "$root" sudo --version | grep sudo-rs
    # It does not know some of the settings in Debian's file.
    cat >"$root/etc/sudoers" <<'SUDOERS'
Defaults env_reset
Defaults use_pty
Defaults secure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
root ALL=(ALL:ALL) ALL
@includedir /etc/sudoers.d
SUDOERS
}

restart_services_after_updates() {
    cat >"$root/etc/needrestart/conf.d/00-automatic.conf" <<'CONF'
$nrconf{restart} = 'a';
$nrconf{override_rc}{qr(^cloud-)} = 0;
# The suite runs apt through this service.
$nrconf{override_rc}{qr(^qemu-guest-agent)} = 0;
CONF
}

configure_cloud_init() {
    cat >"$root/usr/lib/os-release" <<RELEASE
PRETTY_NAME="Debian with Ubuntu's components"
NAME=Ubuntu
ID=ubuntu
ID_LIKE=debian
VERSION_ID=26.04
VERSION_CODENAME=$codename
UBUNTU_CODENAME=$codename
RELEASE
    # On Ubuntu, cloud-init writes the package sources. Its default is the public archive, which
    # the suite's own mirror replaces here.
    cat >"$root/etc/cloud/cloud.cfg.d/02_ubuntu.cfg" <<CFG
apt: {preserve_sources_list: false}
system_info:
  distro: ubuntu
  default_user: {name: ubuntu, gecos: Ubuntu, groups: [adm, cdrom, dip, lxd, sudo]}
  network: {renderers: [netplan, eni], activators: [netplan, eni]}
  ntp_client: auto
  package_mirrors:
    - arches: [default]
      failsafe: {primary: "$PACKAGE_SOURCE/ubuntu", security: "$PACKAGE_SOURCE/ubuntu"}
CFG
}

use_ubuntu_archive() {
    cp "$root/usr/share/keyrings/test-archive.gpg" "$root/usr/share/keyrings/ubuntu-archive-keyring.gpg"
    rm -r "$root/etc/apt/mirrors" "$root/etc/apt/sources.list.d/debian.sources" \
        "$root/etc/cloud/cloud.cfg.d/01_mirrors.cfg"
    cat >"$root/etc/apt/sources.list.d/ubuntu.sources" <<SOURCES
Types: deb
URIs: $PACKAGE_SOURCE/ubuntu
Suites: $codename
Components: main universe
Signed-By: /usr/share/keyrings/ubuntu-archive-keyring.gpg
SOURCES
}

# Ubuntu's initrd asks for a lease on each NIC. This unit leaves them as on a LAN with DHCP.
assign_early_address() {
    cat >"$root/usr/local/sbin/early-address" <<'SCRIPT'
#!/bin/sh -e
udevadm settle
for nic in /sys/class/net/e*; do
    host=$((100 + 0x$(cut -d : -f 6 "$nic/address") % 100))
    ip link set "${nic##*/}" up
    ip address add "10.240.0.$host/24" dev "${nic##*/}" valid_lft 3600 preferred_lft 3600
done
mkdir -p /run/systemd/network
printf '[Match]\nType=ether\n[Network]\nDHCP=yes\n' >/run/systemd/network/zzzz-default.network
SCRIPT
    chmod 0755 "$root/usr/local/sbin/early-address"
    cat >"$root/etc/systemd/system/early-address.service" <<UNIT
[Unit]
DefaultDependencies=no
After=systemd-udev-trigger.service systemd-udevd.service
Before=cloud-init-local.service systemd-networkd.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/sbin/early-address

[Install]
WantedBy=sysinit.target
UNIT
    chroot "$root" systemctl enable early-address.service
}

use_ubuntu_archive
assign_early_address
restart_services_after_updates
configure_cloud_init
chroot "$root" systemctl disable ssh.service
chroot "$root" systemctl enable ssh.socket
use_rust_programs
