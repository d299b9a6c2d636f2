#!/bin/sh
# Remove the machine's identity, the build's login and all other traces of the build. The other
# scripts must be in the same directory.
#
# SEED_LABEL      if set, the image accepts only seeds with this disk label
set -eu
# A hardened image may have a umask that hides new files from other users.
umask 022
scripts=$(CDPATH='' cd "$(dirname "$0")" && pwd -P)
# shellcheck source=/dev/null
. "$scripts/common.sh"

# A program that opens a log from now on writes to memory. verify.sh checks the second mount.
divert_logs() { # PLACE for the logs on the disk
    # journald keeps its directory open, and creates new files there.
    journalctl --relinquish-var
    if ! mountpoint --quiet "$1"; then
        mkdir -p "$1"
        mount --rbind --make-rprivate /var/log "$1"
        mount --types tmpfs --options mode=755 imagegen-logs /var/log
        cp --archive --attributes-only "$1/." /var/log
    fi
}

# Leave the logs on the disk empty, whatever programs write until the machine is off.
empty_logs() {
    disk=/var/log
    if is_booted; then
        disk=/run/imagegen/logs
        divert_logs "$disk"
    fi
    rm -rf "$disk"/journal/*
    find "$disk" -type f \( -name '*.gz' -o -name '*.[0-9]' \) -delete
    # A program that has a log open, such as rsyslog, continues to write to the replaced file.
    find "$disk" -type f -exec sh -euc '
        for log; do
            cp --archive --attributes-only "$log" "$0" && mv "$0" "$log"
        done' "$disk/.empty" {} +
}

python3 "$scripts/seed_overrides.py" remove /
cloud-init clean --logs --machine-id
# This fails if cloud-init's settings still have the build's key, so it follows their removal.
sh "$scripts/remove-login.sh"
rm -rf /var/lib/cloud/*
if [ -n "${SEED_LABEL:-}" ]; then
    # With a single datasource, ds-identify does not search for a disk labelled cidata either.
    cat >/etc/cloud/cloud.cfg.d/95-imagegen-seed.cfg <<CFG
datasource_list: [NoCloud, None]
datasource: {NoCloud: {fs_label: "$SEED_LABEL"}}
CFG
fi
rm -f /etc/netplan/*.yaml /etc/network/interfaces.d/50-cloud-init
rm -f /etc/systemd/network/10-cloud-init-*.network
python3 -B "$scripts/network_settings.py" remove /
rm -f /var/lib/dhcp/* /var/lib/dhcpcd/* /var/lib/NetworkManager/*lease*
rm -rf /var/lib/systemd/network/*

# Stop this service now, because it saves a random seed when it stops.
if is_booted; then
    systemctl stop systemd-random-seed.service
fi
# An empty file means a first boot to systemd. All other tools use an empty file too.
: >/etc/machine-id
rm -f /var/lib/dbus/machine-id /var/lib/systemd/random-seed /var/lib/systemd/credential.secret
rm -f /etc/ssh/ssh_host_*
rm -f /etc/hostname

# Revert the proxy and the mirrors of configure-apt.sh.
rm -f /etc/apt/apt.conf.d/zz-imagegen-build
[ ! -d /var/lib/imagegen/apt ] || cp --recursive /var/lib/imagegen/apt/. /etc/apt
# Not `apt-get clean`, which fails if another program holds APT's lock.
rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin
rm -f /var/cache/apt/archives/*.deb /var/cache/apt/archives/partial/*

rm -rf /var/lib/etcd/* /var/lib/etcd/.[!.]*
rm -rf /var/lib/imagegen /etc/etcd /etc/imagegen /usr/local/lib/imagegen/seed.sh
rm -f /root/.*_history /root/.ssh/authorized_keys /root/.ssh/authorized_keys2

empty_logs
empty_except_scripts /tmp
empty_except_scripts /var/tmp
sync
