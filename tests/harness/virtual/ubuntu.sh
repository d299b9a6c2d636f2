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
manage_etc_hosts: false
system_info:
  distro: ubuntu
  default_user: {name: ubuntu, gecos: Ubuntu, groups: [adm, cdrom, dip, lxd, sudo]}
  network: {renderers: [netplan, eni], activators: [netplan, eni]}
  ntp_client: auto
  package_mirrors:
    - arches: [default]
      failsafe: {primary: "$PACKAGE_SOURCE/ubuntu", security: "$PACKAGE_SOURCE/ubuntu"}
CFG
    sed -i '/^manage_etc_hosts:/d' "$root/etc/cloud/cloud.cfg.d/01_debian_cloud.cfg"
}

# The key signs only this archive, and is deleted afterwards.
create_archive() (
    export GNUPGHOME APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
    GNUPGHOME=$(mktemp --directory)
    trap 'gpgconf --kill all; rm -rf "$GNUPGHOME"' EXIT
    gpg --quiet --batch --passphrase '' --quick-generate-key 'Test archive' ed25519 sign never
    gpg --export >"$root/usr/share/keyrings/ubuntu-archive-keyring.gpg"
    mkdir -p "$POOL/../ubuntu/pool"
    cd "$POOL/../ubuntu"
    cp "$POOL"/*.deb pool
    for suite in $codename $codename-updates $codename-backports $codename-security; do
        for component in main restricted multiverse universe; do
            index=dists/$suite/$component/binary-amd64
            mkdir -p "$index"
            touch "$index/Packages"
        done
        [ "$suite" != $codename ] || apt-ftparchive packages pool >"$index/Packages"
        apt-ftparchive -o "APT::FTPArchive::Release::Suite=$suite" release "dists/$suite" |
            gpg --clearsign >InRelease
        mv InRelease "dists/$suite"
    done
    rm "$root/etc/apt/sources.list.d/guest.list"
    cat >"$root/etc/apt/sources.list.d/ubuntu.sources" <<SOURCES
Types: deb
URIs: $PACKAGE_SOURCE/ubuntu
Suites: $codename
Components: main universe
Signed-By: /usr/share/keyrings/ubuntu-archive-keyring.gpg
SOURCES
)

create_archive
restart_services_after_updates
configure_cloud_init
chroot "$root" systemctl disable ssh.service
chroot "$root" systemctl enable ssh.socket
# On a slow machine, udev may rename an interface back after cloud-init has named it.
ln -s /dev/null "$root/etc/systemd/network/99-default.link"
use_rust_programs
