#!/bin/sh
# Report what would keep a seed from working on an image, and what members must not share.
#
#     verify.sh [--base-image] [ROOT]
#
# Problems give exit status 1, and warnings do not. With --base-image, report only the problems that
# seal.sh does not remove. The other scripts must be in the same directory.
#
# BUILD_USER      may still exist, because the shutdown removes it; default: the user who logged in
# KEEP_USERS      other users that the image may have, separated by spaces
# KEEP_KEYS       paths of private keys that the image may have, separated by spaces
set -eu
scripts=$(dirname "$0")
# shellcheck source=/dev/null
. "$scripts/common.sh"
stage=sealed
place="before \`prepare-image.sh seal\`, or in extra_scripts"
if [ "${1:-}" = --base-image ]; then
    stage=base
    place="before prepare-image.sh, or in prepare_scripts"
    shift
fi
root=${1:-/}
root=${root%/}
if [ ! -f "$root/etc/passwd" ]; then
    echo "verify.sh: $root is not the root of an image. Usage: verify.sh [--base-image] [ROOT]" >&2
    exit 2
fi
[ -n "$root" ] || BUILD_USER=$(find_build_user)
problems=0
warnings=0

report() { # DESCRIPTION REMEDY
    printf 'verify.sh: %s\n  hint: %s\n' "$1" "$2" >&2
}

problem() { # DESCRIPTION [REMEDY]
    report "$1" "${2:-run \`prepare-image.sh seal\` as the last step of the build}"
    problems=$((problems + 1))
}

warning() { # DESCRIPTION REMEDY
    [ "$stage" != base ] || return 0
    report "warning: $1" "$2"
    warnings=$((warnings + 1))
}

# Report the lines that a program prints in the format of findings.py: PROGRAM ARGUMENT...
check_with() {
    findings=$(python3 -B "$@" "$root/")
    while IFS=$(printf '\t') read -r severity description remedy; do
        case $severity in
        problem) problem "$description" "$remedy" ;;
        warning) warning "$description" "$remedy" ;;
        esac
    done <<FINDINGS
$findings
FINDINGS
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
            problem "user: $name in /etc/passwd" \
                "run \`userdel --remove $name\`, or add $name to KEEP_USERS"
        fi
    done <"$root/etc/passwd"
    for path in "$root"/home/*/; do
        home=${path#"$root"}
        home=${home%/}
        if [ -d "$path" ] && ! is_listed "$home" "$homes /home/lost+found"; then
            problem "home: $home" "delete it, or add its user to KEEP_USERS"
        fi
    done
}

check_logins() {
    while IFS=: read -r name _ _ _ _ home _; do
        severity=warning
        [ "$name" != "${BUILD_USER:-}" ] || severity=problem
        if grep -qs "^$name:[^:!*]" "$root/etc/shadow"; then
            $severity "all members would accept the password of $name: /etc/shadow" \
                "run \`usermod --password '*' $name\`"
        fi
        [ "$name" != root ] || severity=problem
        for file in "$home/.ssh/authorized_keys" "$home/.ssh/authorized_keys2"; do
            if grep -qs '^[^#]' "$root$file"; then
                $severity "SSH login on all members: $file" \
                    "delete the file, and put the keys into the spec"
            fi
        done
    done <"$root/etc/passwd"
}

check_private_keys() {
    keys=$(python3 "$scripts/private_keys.py" "$root/")
    while IFS= read -r path; do
        remedy="run \`rm '$path'\`, or add it to KEEP_KEYS to share it among all members"
        case $stage:$path in
        *:) continue ;;
        # seal.sh removes these.
        base:/etc/ssh/ssh_host_* | base:/etc/etcd/* | base:/etc/imagegen/*) continue ;;
        base:/var/lib/cloud/* | base:/var/lib/etcd/* | base:/var/lib/imagegen/*) continue ;;
        base:/var/log/* | base:/var/tmp/* | base:/home/"${BUILD_USER:-}"/*) continue ;;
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
    overrides=$(python3 "$scripts/seed_overrides.py" "$1" "$root/")
    while IFS= read -r override; do
        [ -z "$override" ] || problem "overrides the seed: $override" "remove this setting"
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
    [ "$(readlink "$root/etc/systemd/system/etcd.service")" != /dev/null ] ||
        problem "etcd is masked: /etc/systemd/system/etcd.service" "run \`systemctl unmask etcd\`"
    program=/usr/local/bin/etcd
    [ -x "$root$program" ] || program=/usr/bin/etcd
    if [ ! -x "$root$program" ]; then
        problem "etcd is missing: $program" "run \`prepare-image.sh install\`"
    # Only a running system can run its programs.
    elif [ -z "$root" ] &&
        ! output=$(setpriv --reuid=etcd --regid=etcd --clear-groups env "$program" --version 2>&1); then
        problem "user etcd cannot run $program: $output" \
            "check the modes that \`namei --long $program\` lists, and correct them"
    fi
}

check_etcd_version() {
    version=$(grep -os '"etcd": "[^"]*' "$root/etc/imagegen-image.json" | cut -d '"' -f 4)
    case $version in
    [0-2].* | 3.[0-3].*)
        warning "/etc/imagegen-image.json: etcd $version is too old; imagegen supports 3.4 and newer" \
            "install a release: set ETCD_TARBALL and ETCD_SHA256"
        ;;
    esac
}

check_sealed() {
    [ ! -s "$root/etc/machine-id" ] || problem "/etc/machine-id is not empty"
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
    for link in "$root"/etc/systemd/system/*.wants/etcd.service; do
        if [ -e "$link" ] || [ -L "$link" ]; then
            problem "etcd is enabled: ${link#"$root"}" "run \`systemctl disable --now etcd\`"
        fi
    done
    check_empty "package list" /var/lib/apt/lists
    check_absent "proxy of the build" "$root"/etc/apt/apt.conf.d/zz-imagegen-build
    check_logs
    if [ -z "${BUILD_USER:-}" ] && [ -n "$(list_former_sudoers "$root")" ]; then
        problem "permission of the build user: $CLOUD_RULES"
    fi
    check_logins
    [ -s "$root/etc/imagegen-image.json" ] ||
        problem "/etc/imagegen-image.json is missing" "run \`prepare-image.sh install\`"
    check_etcd
    check_etcd_version
}

check_users
check_private_keys
check_with "$scripts/cloud_settings.py"
if [ "$stage" = base ]; then
    check_seed_overrides manual
    result="the base image can be used"
else
    check_seed_overrides list
    check_with "$scripts/network_settings.py" list
    check_with "$scripts/login_settings.py"
    check_sealed
    result="no traces of the build found, and no obstacle to a seed"
fi

if [ "$problems" -gt 0 ]; then
    echo "verify.sh: $problems problems, $warnings warning(s). Fix them in a step $place of imagegen's templates" >&2
    exit 1
fi
if [ "$warnings" -gt 0 ]; then
    result="passed with $warnings warning(s). Read them before you create members from this image"
fi
echo "verify.sh: $result"
