#!/bin/sh
# Turn this machine into a golden image. Afterwards it no longer accepts new SSH connections.
#
#     prepare-image.sh            run both halves
#     prepare-image.sh install    check the base image, and install etcd without starting it
#     prepare-image.sh seal       remove the machine's identity and the build's login, and verify
#
# It needs the other files of its directory. ../README.md explains the variables; all are optional.
set -eu
scripts=$(dirname "$0")
variables="ETCD_PACKAGES ETCD_TARBALL ETCD_SHA256 EXTRA_PACKAGES BUILD_USER KEEP_USERS KEEP_KEYS
    APT_PROXY APT_MIRROR APT_SECURITY_MIRROR APT_TIMEOUT SEED_LABEL SEED_DATASOURCES"
# `su` keeps the PATH of an ordinary user.
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin

fail() {
    echo "prepare-image.sh: $1" >&2
    exit 1
}

with_sudo() { # COMMAND...
    printf '%s\n' "${SUDO_PASSWORD:-}" | sudo --stdin --prompt '' "$@"
}

run_again_as_root() { # [HALF]
    with_sudo true ||
        fail "$(id -un) cannot use sudo: set SUDO_PASSWORD (with requiretty also ssh_pty), or run this script as root"
    set -- sh "$0" "$@"
    # sudo does not pass the environment on.
    for name in $variables; do
        if value=$(printenv "$name"); then
            set -- "$name=$value" "$@"
        fi
    done
    with_sudo env "$@"
}

first_half="wait-for-cloud-init configure-apt check-base-image install-etcd"
second_half="seal verify"
case $* in
"") steps="$first_half $second_half" ;;
install) steps=$first_half ;;
seal) steps=$second_half ;;
*)
    echo "usage: prepare-image.sh [install | seal]" >&2
    exit 2
    ;;
esac

[ -e "$scripts/seal.sh" ] ||
    fail "the other scripts are not in $scripts: upload their directory, and run this script there"
command -v cloud-init >/dev/null ||
    fail "seeds need cloud-init: run \`apt-get install cloud-init\` before this script"
for name in ${SEED_DATASOURCES:-}; do
    echo "$name" | grep -qx '[[:upper:]][[:alnum:]]*' ||
        fail "SEED_DATASOURCES: $name is not a name; write it like \"NoCloud VMware\""
done

if [ "$(id -u)" -ne 0 ]; then
    run_again_as_root "$@"
    exit
fi
for step in $steps; do
    # Standard input may still have the password.
    sh "$scripts/$step.sh" </dev/null
done
