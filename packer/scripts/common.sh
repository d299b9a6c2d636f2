#!/bin/sh
# Functions that the other scripts share.

is_listed() { # WORD LIST
    case " $2 " in *" $1 "*) ;; *) return 1 ;; esac
}

# Some builders work in a chroot, or in a container without systemd.
is_booted() {
    [ -d /run/systemd/system ]
}

# Print the user that the build has logged in as.
find_build_user() {
    for candidate in "${BUILD_USER:-}" "${SUDO_USER:-}" "$(logname 2>/dev/null)"; do
        if [ "$candidate" != root ] && getent passwd "$candidate" >/dev/null; then
            echo "$candidate"
            return
        fi
    done
    echo root
}

CLOUD_RULES=/etc/sudoers.d/90-cloud-init-users

# Print the users in cloud-init's sudo rules, except for system accounts and KEEP_USERS.
list_former_sudoers() { # ROOT
    # sudo's keywords and aliases begin with a capital letter.
    grep -os '^[[:lower:]_][[:alnum:]_.-]*[[:space:]]' "$1$CLOUD_RULES" | while read -r name; do
        id=$(grep "^$name:" "$1/etc/passwd" | cut -d : -f 3)
        [ "${id:-1000}" -lt 1000 ] || is_listed "$name" "${KEEP_USERS:-}" || echo "$name"
    done
}

# Empty a directory. These scripts stay, because verify.sh runs after the sealing.
empty_except_scripts() { # DIRECTORY
    [ -d "$1" ] || return 0
    own=$(CDPATH='' cd "$(dirname "$0")" && pwd -P)
    set -- "$1/" -xdev -mindepth 1
    for script in check-base-image.sh cloud_settings.py common.sh configure-apt.sh etcd.service \
        findings.py install-etcd.sh login_settings.py network_settings.py prepare-image.sh \
        private_keys.py remove-login.sh seal.sh seed_overrides.py verify.sh \
        wait-for-cloud-init.sh; do
        set -- "$@" ! -path "$own/$script"
    done
    find "$@" \( ! -type d -o -empty \) -delete
}
