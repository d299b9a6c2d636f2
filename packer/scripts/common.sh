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
