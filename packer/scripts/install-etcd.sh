#!/bin/sh
# Install etcd without enabling it, and describe the image in /etc/imagegen-image.json. A
# member's seed enables etcd.
#
# ETCD_PACKAGES   packages for apt-get; not used with ETCD_TARBALL
# ETCD_TARBALL    path of an upstream release, or its file name on the build seed's CD
# ETCD_SHA256     digest of ETCD_TARBALL, required with it
# EXTRA_PACKAGES  additional packages for apt-get
# APT_TIMEOUT     seconds to wait for a lock of APT or dpkg; default 1800
set -eu
# A hardened image may have a umask that hides new files from other users.
umask 022
# LC_ALL, because run_apt reads error messages.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
: "${ETCD_PACKAGES=etcd-server etcd-client}" "${EXTRA_PACKAGES=}"
: "${ETCD_TARBALL=}" "${ETCD_SHA256=}"

fail() {
    echo "install-etcd.sh: $1" >&2
    exit 1
}

if [ -n "$ETCD_TARBALL" ] && [ -z "$ETCD_SHA256" ]; then
    fail "ETCD_TARBALL needs ETCD_SHA256, the digest that \`imagegen pin FILE\` prints"
fi

# Run a command again while another program holds a lock. APT's own DPkg::Lock::Timeout does not
# apply to `apt-get update`, to downloads or to apt-mark.
run_apt() {
    deadline=$(($(date +%s) + ${APT_TIMEOUT:-1800}))
    announced=
    until output=$("$@" 2>&1); do
        lock=$(printf '%s\n' "$output" | grep -m 1 -E 'Could not get lock|locked by another') || {
            printf '%s\n' "$output" >&2
            return 1
        }
        [ "$(date +%s)" -lt "$deadline" ] ||
            fail "stop the program that holds this lock in an earlier step (prepare_scripts): $lock"
        [ -n "$announced" ] || echo "install-etcd.sh: waiting: $lock"
        announced=yes
        sleep 2
    done
    [ -z "$output" ] || printf '%s\n' "$output"
}

# Prevent Debian's package from starting etcd, which must never run in a golden image.
forbid_service_starts() {
    policy=/usr/sbin/policy-rc.d
    if [ -e "$policy" ]; then
        mv "$policy" "$policy.imagegen"
        trap 'mv "$policy.imagegen" "$policy"' EXIT
    else
        trap 'rm -f "$policy"' EXIT
    fi
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod 755 "$policy"
}

install_packages() {
    forbid_service_starts
    run_apt apt-get --quiet --quiet --option Acquire::Languages=none update ||
        echo "install-etcd.sh: continuing without the package sources that failed" >&2
    # shellcheck disable=SC2086  # lists of names
    run_apt apt-get --quiet --quiet --yes --no-install-recommends \
        --allow-change-held-packages install $1
}

unpack_release() { # ARCHIVE
    tarball=$1
    [ -f "$tarball" ] || fail "$tarball is not on the build machine: upload it with a file provisioner"
    echo "$ETCD_SHA256  $tarball" | sha256sum --check --quiet ||
        fail "$ETCD_TARBALL does not have the digest in ETCD_SHA256"
    # Not in /tmp, which may be mounted with noexec.
    install --directory /opt/etcd
    folder=$(mktemp --directory /opt/etcd/.new.XXXXXX)
    tar --extract --gzip --file "$tarball" --directory "$folder" --strip-components 1
    # The same directories as in first boot, so that upgrades work in the same way.
    version=$("$folder/etcd" --version | sed -n 's/^etcd Version: //p')
    [ -n "$version" ] || fail "the etcd in $ETCD_TARBALL does not run on this machine"
    install --directory "/opt/etcd/$version"
    for program in etcd etcdctl etcdutl; do
        # etcd 3.4 does not include etcdutl.
        [ -e "$folder/$program" ] || continue
        install "$folder/$program" "/opt/etcd/$version"
        ln --symbolic --force "../../../opt/etcd/current/$program" /usr/local/bin
    done
    ln --symbolic --force --no-dereference "$version" /opt/etcd/current
    rm -r "$folder"
}

is_file_name() { # PATH
    [ "$1" = "${1##*/}" ]
}

install_release() {
    if is_file_name "$ETCD_TARBALL" && [ ! -e "$ETCD_TARBALL" ] && cd=$(blkid --label cidata); then
        mount --options ro,nosuid,nodev,noexec --source "$cd" --target /mnt
        unpack_release "/mnt/$ETCD_TARBALL"
        umount /mnt
    else
        unpack_release "$ETCD_TARBALL"
    fi
    getent passwd etcd >/dev/null ||
        useradd --system --user-group --home-dir /var/lib/etcd --shell /usr/sbin/nologin etcd
    install --directory --owner etcd --group etcd --mode 700 /var/lib/etcd
    install --mode 644 "$(dirname "$0")/etcd.service" /etc/systemd/system ||
        fail "etcd.service is not beside this script: upload the whole directory"
}

if [ -n "$ETCD_TARBALL" ]; then
    if [ -n "$EXTRA_PACKAGES" ]; then
        install_packages "$EXTRA_PACKAGES"
    fi
    install_release
    # Only characters that JSON does not have to escape.
    name=$(basename "$ETCD_TARBALL" | tr -d '[:cntrl:]"\134')
    source="release $name sha256:$ETCD_SHA256"
else
    install_packages "$ETCD_PACKAGES $EXTRA_PACKAGES"
    # As in first boot: otherwise unattended upgrades restart etcd on all members.
    run_apt apt-mark hold etcd-server
    source="package $(dpkg-query --show --showformat '${Package} ${Version}' etcd-server)"
fi
# With --root, systemctl only changes links and does not reload all units.
systemctl --quiet --root=/ disable etcd.service

version=$(etcd --version | sed -n 's/^etcd Version: //p')
[ -n "$version" ] || fail "etcd does not print its version"
# shellcheck source=/dev/null
distribution=$(. /etc/os-release && echo "$ID-$VERSION_ID")
cat >/etc/imagegen-image.json <<JSON
{"etcd": "$version", "source": "$source", "distribution": "$distribution", "built": "$(date -u +%FT%TZ)"}
JSON
