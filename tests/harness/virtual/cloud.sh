#!/bin/sh
# Configures what only the cloud image has; mmdebstrap calls it as `cloud.sh ROOT`, after debian.sh.
#
# METADATA_HOST is the suite's address on the LAN, KERNEL_ARGUMENTS are for GRUB's menu.
set -eu
root=$1

# Without this setting, cloud-init detects the platform among all of its data sources.
sed -i '/^datasource_list:/d' "$root/etc/cloud/cloud.cfg.d/01_debian_cloud.cfg"

# Guests must not contact the address of a real metadata service. cloud-init has settings for only
# some of these addresses, so they are replaced in its source.
addresses='169\.254\.169\.254|metadata\.google\.internal|instance-data\.:8773'
addresses="$addresses"'|\[fd00:ec2::254\]|\[[0-9a-f:]*a9fe:a9fe[^]]*\]'
grep -rlE --include='*.py' "$addresses" "$root/usr/lib/python3/dist-packages/cloudinit" |
    xargs sed -i -E "s/$addresses/$METADATA_HOST/g"
chroot "$root" py3compile --package cloud-init

# A substitute for open-vm-tools, which need VMware's hypervisor. cloud-init calls it only if the
# firmware reports a VMware machine. The values come from QEMU's firmware configuration.
cat >"$root/usr/bin/vmware-rpctool" <<'SCRIPT'
#!/bin/sh
set -f
set -- $*
changed=/var/lib/guestinfo
if [ "$1" = info-set ]; then
    key=$2
    shift 2
    mkdir -p $changed && printf %s "$*" >"$changed/$key"
    exit
fi
modprobe qemu_fw_cfg
cat "$changed/$2" 2>/dev/null || cat "/sys/firmware/qemu_fw_cfg/by_name/opt/$2/raw" 2>/dev/null ||
    { printf 'No value found' >&2; exit 1; }
SCRIPT
chmod 0755 "$root/usr/bin/vmware-rpctool"

# Without KVM, first boot would spend a minute on AppArmor's own profiles, most of which are for
# desktop programs, and on the index of manual pages. The profiles of other packages remain.
dpkg --root "$root" --listfiles apparmor | grep -x '/etc/apparmor.d/[^/]*' |
    while read -r path; do [ -d "$root$path" ] || rm -f "$root$path"; done
rm -f "$root/var/lib/man-db/auto-update"

# cloud-init looks for seeds before udev runs, so the initrd needs the drivers for CD drives.
sed -i 's/^MODULES=.*/MODULES=most/' "$root/etc/initramfs-tools/conf.d/guest"
chroot "$root" update-initramfs -u

mkdir -p "$root/etc/default/grub.d"
cat >"$root/etc/default/grub.d/90_guest.cfg" <<CFG
GRUB_CMDLINE_LINUX="$KERNEL_ARGUMENTS"
GRUB_CMDLINE_LINUX_DEFAULT=
GRUB_DISABLE_LINUX_UUID=true
GRUB_DISABLE_LINUX_PARTUUID=false
GRUB_TERMINAL=console
GRUB_TIMEOUT=0
CFG
