#!/bin/sh
# Applies the rules of the CIS benchmarks that can affect a member; mmdebstrap calls it as
# `hardened.sh ROOT`, after ubuntu.sh.
set -eu
root=$1

# ufw tries out rules to learn what the kernel supports, so it gets its own network namespace.
unshare --net chroot "$root" ufw allow 22/tcp
sed -i 's/^ENABLED=.*/ENABLED=yes/' "$root/etc/ufw/ufw.conf"

for directory in /tmp /var/tmp /dev/shm; do
    echo "tmpfs $directory tmpfs nodev,nosuid,noexec,mode=1777 0 0" >>"$root/etc/fstab"
done

sed -i '/^UMASK/d; s/^USERGROUPS_ENAB.*/USERGROUPS_ENAB no/' "$root/etc/login.defs"
echo 'UMASK 027' >>"$root/etc/login.defs"
for file in common-session common-session-noninteractive; do
    grep -q pam_umask "$root/etc/pam.d/$file" ||
        echo 'session optional pam_umask.so' >>"$root/etc/pam.d/$file"
done

echo 'DisableForwarding yes' >"$root/etc/ssh/sshd_config.d/10-hardened.conf"
