#!/bin/sh
# Configure APT for the build. seal.sh reverts the proxy and the mirrors.
#
# APT_PROXY             HTTP proxy
# APT_MIRROR            mirror of the distribution
# APT_SECURITY_MIRROR   mirror of its security updates
# APT_TIMEOUT           seconds to wait for an update that is already running; default 1800
set -eu
# A hardened image may have a umask that hides new files from other users.
umask 022
: "${APT_PROXY:=}" "${APT_MIRROR:=}" "${APT_SECURITY_MIRROR:=}"

fail() {
    echo "configure-apt.sh: $1" >&2
    exit 1
}

command -v apt-get >/dev/null ||
    fail "the base image has no apt. Use Debian or Ubuntu, or boot other images directly from seeds"

# The URL is not printed, because it can contain a password.
check_url() { # VARIABLE VALUE
    case $2 in
    *[[:space:]\"]*) fail "$1 contains a space or a quote: write them as %20 and %22" ;;
    "" | *:/*) ;;
    *) fail "$1 is not a URL: begin it with http:// or https://" ;;
    esac
}

# The timers stay enabled, so that they start on the members.
stop_automatic_updates() {
    [ -d /run/systemd/system ] || return 0
    systemctl stop 'apt-daily*.timer'
    # Stopping a running update would leave its packages half installed.
    deadline=$(($(date +%s) + ${APT_TIMEOUT:-1800}))
    while systemctl show --property ActiveState apt-daily.service apt-daily-upgrade.service |
        grep -q =activating; do
        [ "$(date +%s)" -lt "$deadline" ] ||
            fail "an automatic update does not end: see journalctl --unit 'apt-daily*'"
        [ -n "${announced:-}" ] || echo "configure-apt.sh: waiting for an automatic update to end"
        announced=yes
        sleep 2
    done
}

# Print a file of APT sources with the mirrors. Suites, components and keys stay the same.
replace_mirrors() { # FILE
    case $1 in *.sources) separator= ;; *) separator='\n' ;; esac
    awk -v RS="$separator" '
        {
            is_security = $0 ~ /(^|\n)(deb|Suites:)[^\n]*-security/
            mirror = ENVIRON[is_security ? "APT_SECURITY_MIRROR" : "APT_MIRROR"]
            if (mirror != "" && match($0, /(^|\n)URIs:[^\n]*/)) {
                $0 = substr($0, 1, RSTART - 1) "\nURIs: " mirror substr($0, RSTART + RLENGTH)
            } else if (mirror != "" && /^[ \t]*deb/ && match($0, /[ \t][a-z+]+:\/[^ \t]*/)) {
                $0 = substr($0, 1, RSTART) mirror substr($0, RSTART + RLENGTH)
            }
            print $0 (RS == "" ? "\n" : "")
        }' "$1"
}

use_mirrors() {
    originals=/var/lib/imagegen/apt
    mkdir -p "$originals"
    cd /etc/apt
    for file in sources.list sources.list.d/debian.sources sources.list.d/ubuntu.sources; do
        grep -qsE '^[[:space:]]*(deb|URIs:)' "$file" || continue
        [ -e "$originals/$file" ] || cp --preserve --parents "$file" "$originals"
        replace_mirrors "$originals/$file" >"$file"
    done
    [ -n "$(ls "$originals")" ] || fail "cannot set a mirror: the distribution's sources are not in \
sources.list, debian.sources or ubuntu.sources. Change them in an earlier step (prepare_scripts)"
}

check_url apt_proxy "$APT_PROXY"
check_url apt_mirror "$APT_MIRROR"
check_url apt_security_mirror "$APT_SECURITY_MIRROR"
stop_automatic_updates
if [ -n "$APT_PROXY" ]; then
    # APT reads this file last, so it replaces a proxy of the base image.
    printf 'Acquire::%s::Proxy "%s";\n' http "$APT_PROXY" https "$APT_PROXY" \
        >/etc/apt/apt.conf.d/zz-imagegen-build
fi
if [ -n "$APT_MIRROR$APT_SECURITY_MIRROR" ]; then
    use_mirrors
fi
