#!/bin/sh
# Remove the login that the build has used. seal.sh calls this.
#
# Its password, keys and files leave the disk at once, because some builders cut the power. The account
# stays until the shutdown, because others still run `sudo poweroff` through their open connection.
#
# BUILD_USER      default: the user who has logged in
# KEEP_USERS      if it has the build user, the account stays, without its password and keys
set -eu
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
user=$(find_build_user)

# Print the files with a user's public keys: the usual ones, and those that sshd's settings name.
list_key_files() { # NAME HOME
    configured=$(grep -his '^[[:space:]]*AuthorizedKeysFile' \
        /etc/ssh/sshd_config /etc/ssh/sshd_config.d/*.conf | awk '{ $1 = ""; print }')
    for pattern in .ssh/authorized_keys .ssh/authorized_keys2 $configured; do
        path=$(echo "$pattern" | sed "s|%h|$2|g; s|%u|$1|g; s|^[^/]|$2/&|")
        [ ! -f "$path" ] || echo "$path"
    done | sort -u
}

# cloud-init and installers may have given the same keys to other users.
remove_keys() {
    home=$(getent passwd "$user" | cut -d : -f 6)
    keys=$(list_key_files "$user" "$home" | xargs -r -d '\n' grep -ho 'AAAA[^[:space:]]*' || true)
    rm -f "$home"/.*_history
    [ -n "$keys" ] || return 0
    if setting=$(grep -rlsF "$keys" /etc/cloud); then
        echo "remove-login.sh: members would accept the build's SSH key: remove it from $setting" >&2
        exit 1
    fi
    while IFS=: read -r name _ _ _ _ home _; do
        list_key_files "$name" "$home"
    done </etc/passwd | sort -u | while IFS= read -r file; do
        grep -qF "$keys" "$file" || continue
        others=$(grep -vF "$keys" "$file" || true)
        printf '%s\n' "$others" >"$file"
        [ -n "$others" ] || rm "$file"
        echo "removed the SSH keys of $user from $file"
    done
}

# shadow- is a backup. sshd accepts keys for an account with "*", but without PAM not with "!".
remove_password() {
    for file in /etc/shadow /etc/shadow-; do
        [ ! -e "$file" ] || sed -i "s/^\($user\):[^:]*:/\1:*:/" "$file"
    done
}

remove_sudo_rules() {
    for file in /etc/sudoers /etc/sudoers.d/*; do
        # A rule that continues on the next line stays, because half of it would break sudo.
        rule="^${user}[[:space:]].*[^\\]\$"
        if grep -qs "$rule" "$file" && ! mountpoint --quiet "$file"; then
            sed -i "/$rule/d" "$file"
        fi
    done
}

# cloud-init has one file for all users. The accounts that stay in the image keep their rules.
remove_cloud_rules() {
    [ -e "$CLOUD_RULES" ] || return 0
    for name in "$user" $(list_former_sudoers ""); do
        # Join the lines of a continued rule first, so that it is deleted whole.
        sed -i -e :join -e '/\\$/ { N; b join }' \
            -e "/^${name}[[:space:]]/d; /^# User rules for $name\$/d" "$CLOUD_RULES"
    done
    grep -q '^[^#]' "$CLOUD_RULES" || rm "$CLOUD_RULES"
}

# The rule is only in memory.
allow_sudo_until_shutdown() {
    [ -e /etc/sudoers ] && ! mountpoint --quiet /etc/sudoers || return 0
    install -D --mode 440 /etc/sudoers /run/imagegen/sudoers
    printf '\n%s\n' "$user ALL=(ALL) NOPASSWD: ALL" >>/run/imagegen/sudoers
    mount --bind /run/imagegen/sudoers /etc/sudoers
}

remove_account() {
    if ! is_booted; then
        userdel --force --remove "$user"
    elif [ ! -e /run/systemd/transient/imagegen-build-user.service ]; then
        # Units stop in reverse order, so the user's sessions have ended by then.
        systemd-run --quiet --unit imagegen-build-user --remain-after-exit \
            --property Before=systemd-user-sessions.service \
            --property "ExecStop=-/usr/sbin/userdel --force --remove $user" true
    fi
}

remove_keys
remove_password
if [ "$(id -u "$user")" -ge 1000 ] && ! is_listed "$user" "${KEEP_USERS:-}"; then
    remove_sudo_rules
    empty_except_scripts "/home/$user"
    remove_account
fi
if is_booted && [ "$user" != root ]; then
    allow_sudo_until_shutdown
fi
remove_cloud_rules
echo "removed the login of $user"
