#!/bin/sh
# Report everything in an image that members must not share or do not need.
#
#     verify.sh [--base-image] [ROOT]
#
# With --base-image, report only what seal.sh does not remove. seed_overrides.py must be in the
# same directory.
#
# BUILD_USER      may still exist, because the shutdown removes it
# KEEP_USERS      other users that the image may have, separated by spaces
# KEEP_KEYS       paths of private keys that the image may have, separated by spaces
set -eu
stage=sealed
# The Packer variable for scripts that run before this check.
scripts=extra_scripts
if [ "${1:-}" = --base-image ]; then
    stage=base scripts=prepare_scripts
    shift
fi
root=${1:-/}
root=${root%/}
problems=0

problem() { # DESCRIPTION [REMEDY]
    echo "verify.sh: $1" >&2
    [ $# -eq 1 ] || echo "  hint: $2" >&2
    problems=$((problems + 1))
}

is_listed() { # WORD LIST
    case " $2 " in *" $1 "*) ;; *) return 1 ;; esac
}

# Report existing paths: DESCRIPTION PATH...
check_absent() {
    what=$1
    shift
    for path in "$@"; do
        if [ -e "$path" ] || [ -L "$path" ]; then
            problem "$what: ${path#"$root"}"
        fi
    done
}

# Report the first file in a directory: DESCRIPTION DIRECTORY
check_empty() {
    [ -d "$root$2" ] || return 0
    first=$(find "$root$2" -mindepth 1 -print -quit)
    [ -z "$first" ] || problem "$1: ${first#"$root"}"
}

check_users() {
    allowed="${BUILD_USER:-} ${KEEP_USERS:-}"
    homes=
    while IFS=: read -r name _ id _ _ home _; do
        if is_listed "$name" "$allowed"; then
            homes="$homes $home"
        elif [ "$id" -ge 1000 ] && [ "$id" -lt 65534 ]; then
            problem "user: $name" \
                "run \`userdel --remove $name\` in $scripts, or add $name to keep_users"
        fi
    done <"$root/etc/passwd"
    for path in "$root"/home/*/; do
        home=${path#"$root"}
        home=${home%/}
        if [ -d "$path" ] && ! is_listed "$home" "$homes /home/lost+found"; then
            problem "home: $home" "delete it in $scripts, or add its user to keep_users"
        fi
    done
}

list_private_keys() {
    find "$root/etc/ssl/private" -mindepth 1 ! -type d 2>/dev/null || true
    for tree in etc root opt srv var usr/local; do
        grep -rlsE -e '-----BEGIN [A-Z ]*PRIVATE KEY-----' "$root/$tree" || true
    done
}

check_private_keys() {
    keys=$(list_private_keys | sort -u)
    while IFS= read -r path; do
        path=${path#"$root"}
        remedy="run \`rm '$path'\` in $scripts, or add it to keep_keys to share it among all members"
        case $stage:$path in
        *:) continue ;;
        # seal.sh removes these.
        base:/etc/ssh/ssh_host_* | base:/etc/etcd/* | base:/etc/imagegen/*) continue ;;
        base:/var/lib/cloud/* | base:/var/lib/etcd/* | base:/var/lib/imagegen/*) continue ;;
        base:/var/log/* | base:/var/tmp/*) continue ;;
        */ssl-cert-snakeoil.key)
            remedy="the package ssl-cert created it: $remedy. A member that needs such a key can run"
            remedy="$remedy \`make-ssl-cert generate-default-snakeoil --force-overwrite\`"
            ;;
        esac
        is_listed "$path" "${KEEP_KEYS:-}" || problem "private key: $path" "$remedy"
    done <<KEYS
$keys
KEYS
}

check_seed_overrides() { # COMMAND of seed_overrides.py
    overrides=$(python3 "$(dirname "$0")/seed_overrides.py" "$1" "$root/")
    while IFS= read -r override; do
        [ -z "$override" ] || problem "overrides the seed: $override" "remove this setting in $scripts"
    done <<OVERRIDES
$overrides
OVERRIDES
}

check_logs() {
    # During the build, seal.sh has hidden the disk's logs below a file system in memory.
    logs=/run/imagegen/logs
    [ -d "$root$logs" ] || logs=/var/log
    check_empty "journal" "$logs/journal"
    # Each shutdown is recorded in wtmp.
    log=$(find "$root$logs" -type f -size +0 ! -name wtmp -print -quit)
    [ -z "$log" ] || problem "log: /var/log${log#"$root$logs"}"
}

check_etcd() {
    program=/usr/local/bin/etcd
    [ -x "$root$program" ] || program=/usr/bin/etcd
    if [ ! -x "$root$program" ]; then
        problem "etcd is missing"
    # Only a running system can run its programs.
    elif [ -z "$root" ] &&
        ! output=$(setpriv --reuid=etcd --regid=etcd --clear-groups env "$program" --version 2>&1); then
        problem "user etcd cannot run $program: $output" \
            "check the modes that \`namei --long $program\` lists, and correct them in $scripts"
    fi
}

check_sealed() {
    [ ! -s "$root/etc/machine-id" ] || problem "machine-id is not empty"
    check_absent "machine identity" "$root"/var/lib/dbus/machine-id "$root"/etc/hostname \
        "$root"/var/lib/systemd/random-seed "$root"/var/lib/systemd/credential.secret
    check_absent "SSH host key" "$root"/etc/ssh/ssh_host_*
    check_absent "network state" "$root"/etc/netplan/*.yaml \
        "$root"/etc/network/interfaces.d/50-cloud-init \
        "$root"/etc/systemd/network/10-cloud-init-*.network "$root"/var/lib/dhcp/*lease* \
        "$root"/var/lib/dhcpcd/*lease*
    check_empty "cloud-init state" /var/lib/cloud
    check_empty "etcd data" /var/lib/etcd
    check_absent "a member's file" "$root"/etc/etcd "$root"/etc/imagegen "$root"/var/lib/imagegen
    check_absent "etcd is enabled" "$root"/etc/systemd/system/*.wants/etcd.service
    check_empty "package list" /var/lib/apt/lists
    check_absent "proxy of the build" "$root"/etc/apt/apt.conf.d/zz-imagegen-build
    check_logs
    if [ -z "${BUILD_USER:-}" ]; then
        check_absent "permission of the build user" "$root"/etc/sudoers.d/90-cloud-init-users
    fi
    check_absent "SSH login" "$root"/root/.ssh/authorized_keys
    [ -s "$root/etc/imagegen-image.json" ] || problem "/etc/imagegen-image.json is missing"
    check_etcd
}

check_users
check_private_keys
if [ "$stage" = base ]; then
    check_seed_overrides manual
    result="the base image can be used"
else
    check_seed_overrides list
    check_sealed
    result="no traces of the build found"
fi

if [ "$problems" -gt 0 ]; then
    echo "verify.sh: $problems problems" >&2
    exit 1
fi
echo "verify.sh: $result"
