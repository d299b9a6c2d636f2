#!/bin/sh
# Gives a fresh Debian root the suite's own package source; mmdebstrap calls it as `guest.sh ROOT`.
#
# PACKAGE_SOURCE is that source's address and POOL the folder to fill for it;
# INSTALLABLE are the packages guests will want.
set -eu
root=$1
# shellcheck source=/dev/null  # the guest's
codename=$(. "$root/etc/os-release" && echo "$VERSION_CODENAME")

# What the guests will install, with all that this very root lacks for it.
export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
apt-get clean
# shellcheck disable=SC2086  # a list of names
apt-get --yes --download-only install $INSTALLABLE
# A reinstalled libc6 has the same effect on running programs as a security update.
apt-get --yes --download-only --reinstall install libc6
mkdir -p "$POOL"
mv "$root"/var/cache/apt/archives/*.deb "$POOL"
(cd "$POOL" && apt-ftparchive packages . >Packages && apt-ftparchive release . >Release)
rm "$root"/etc/apt/sources.list
# Trusted: what this suite tests ends where apt begins.
cat >"$root/etc/apt/sources.list.d/guest.list" <<LIST
deb [trusted=yes] $PACKAGE_SOURCE/$codename ./
LIST
