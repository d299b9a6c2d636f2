#!/bin/sh
# Gives a fresh Debian root the suite's own package source, and a login that prints; mmdebstrap
# calls it as `guest.sh ROOT`.
#
# PACKAGE_SOURCE is that source's address and POOL the folder to fill for it;
# INSTALLABLE are the packages guests will want, and LOGIN_OUTPUT the commands that each login runs.
set -eu
root=$1
# shellcheck source=/dev/null  # the guest's
codename=$(. "$root/etc/os-release" && echo "$VERSION_CODENAME")
export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
keyring=/usr/share/keyrings/test-archive.gpg

# Download what the guests will install, with all that this root lacks for it.
fill_pool() (
    apt-get clean
    # shellcheck disable=SC2086  # a list of names
    apt-get --yes --download-only install $INSTALLABLE
    # A reinstalled package has the same effect on running programs as a security update.
    apt-get --yes --download-only --reinstall install libc6 systemd
    mv "$root"/var/cache/apt/archives/*.deb "$POOL"
    cd "$POOL"
    apt-ftparchive packages . >Packages
    apt-ftparchive release . >Release
)

# Each suite has the pool in its last component, and empty source indexes.
create_archive() ( # NAME COMPONENTS SUITE...
    mkdir "$POOL/../$1"
    cd "$POOL/../$1"
    components=$2
    shift 2
    ln -s "../$codename" pool
    for suite; do
        for component in $components; do
            index=dists/$suite/$component/binary-$(chroot "$root" dpkg --print-architecture)
            mkdir -p "$index" "$index/../source"
            touch "$index/Packages" "$index/../source/Sources"
        done
        sed 's|^Filename: \./|Filename: pool/|' pool/Packages >"$index/Packages"
        apt-ftparchive -o "APT::FTPArchive::Release::Suite=$suite" release "dists/$suite" |
            gpg --clearsign >InRelease
        mv InRelease "dists/$suite"
    done
)

# The key signs only these archives, and is deleted afterwards. ubuntu.sh selects the last one.
create_archives() (
    export GNUPGHOME
    GNUPGHOME=$(mktemp --directory)
    trap 'gpgconf --kill all; rm -rf "$GNUPGHOME"' EXIT
    gpg --quiet --batch --passphrase '' --quick-generate-key 'Test archive' ed25519 sign never
    gpg --export >"$root$keyring"
    create_archive debian main "$codename" "$codename-updates" "$codename-backports"
    create_archive debian-security main "$codename-security"
    create_archive ubuntu 'main restricted multiverse universe' \
        resolute resolute-updates resolute-backports resolute-security
)

add_source() { # ARCHIVE SUITES
    echo "$PACKAGE_SOURCE/$1" >"$root/etc/apt/mirrors/$1.list"
    cat >>"$root/etc/apt/sources.list.d/debian.sources" <<SOURCES
Types: deb deb-src
URIs: mirror+file:///etc/apt/mirrors/$1.list
Suites: $2
Components: main
Signed-By: $keyring

SOURCES
}

# As in Debian's cloud images, the sources name mirror lists, which cloud-init writes again.
use_archives() {
    rm "$root/etc/apt/sources.list"
    mkdir "$root/etc/apt/mirrors"
    add_source debian "$codename $codename-updates $codename-backports"
    add_source debian-security "$codename-security"
    cat >"$root/etc/cloud/cloud.cfg.d/01_mirrors.cfg" <<CFG
apt: {generate_mirrorlists: true}
system_info:
  package_mirrors:
    - arches: [default]
      failsafe: {primary: "$PACKAGE_SOURCE/debian", security: "$PACKAGE_SOURCE/debian-security"}
CFG
}

# Debian's bash reads this file at each login, but leaves it early unless it is interactive.
add_login_output() {
    printf '%s\n%s\n' "$LOGIN_OUTPUT" "$(cat "$root/etc/bash.bashrc")" >"$root/etc/bash.bashrc"
}

add_login_output
fill_pool
create_archives
use_archives
