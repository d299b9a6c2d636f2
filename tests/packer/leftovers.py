"""Files that a build may leave in an image."""

from tests.packer.images import PRIVATE_KEY

#: The text of each file, and how verify.sh describes it.
LEFTOVERS = {
    "etc/machine-id": ("0123456789abcdef0123456789abcdef\n", "machine-id"),
    "var/lib/systemd/random-seed": ("seed", "machine identity"),
    "etc/hostname": ("imagegen-build\n", "machine identity"),
    "etc/ssh/ssh_host_ed25519_key.pub": ("ssh-ed25519 AAAA\n", "SSH host key"),
    "etc/netplan/50-cloud-init.yaml": ("network: {}\n", "network state"),
    "etc/network/interfaces.d/50-cloud-init": ("auto ens3\n", "network state"),
    "var/lib/dhcp/dhclient.ens3.leases": ("lease {}\n", "network state"),
    "var/lib/cloud/data/instance-id": ("imagegen-build-1\n", "cloud-init state"),
    "etc/cloud/cloud-init.disabled": ("", "cloud-init is disabled"),
    "etc/cloud/cloud.cfg.d/90-installer-network.cfg": (
        "network:\n  version: 2\n",
        "overrides the seed",
    ),
    "etc/cloud/cloud.cfg.d/99-disable-network-config.cfg": (
        "network: {config: disabled}\n",
        "overrides the seed",
    ),
    "etc/cloud/cloud.cfg.d/99-installer.cfg": ("datasource_list: [None]\n", "overrides the seed"),
    "etc/cloud/cloud.cfg.d/99-json.cfg": (
        '{"network": {"config": "disabled"}}\n',
        "overrides the seed",
    ),
    "etc/default/grub.d/50-own.cfg": (
        'GRUB_CMDLINE_LINUX="network-config=disabled"\n',
        "kernel option network-config",
    ),
    "etc/cloud/ds-identify.cfg": ("datasource: VMware\n", "overrides the seed"),
    "boot/grub/grub.cfg": ("linux /vmlinuz ds=vmware\n", "kernel option ds"),
    "etc/apt/apt.conf.d/zz-imagegen-build": ("", "proxy of the build"),
    "var/lib/etcd/default/member/wal/0.wal": ("", "etcd data"),
    "etc/etcd/ca.pem": ("", "a member's file"),
    "etc/systemd/system/multi-user.target.wants/etcd.service": ("", "etcd is enabled"),
    "var/log/journal/0123/system.journal": ("", "journal"),
    "var/log/auth.log": ("sudo\n", "log"),
    "var/lib/apt/lists/main_Packages": ("", "package list"),
    "home/packer/.profile": ("", "home"),
    "root/.ssh/authorized_keys": ("ssh-ed25519 AAAA\n", "SSH login"),
    "etc/sudoers.d/90-cloud-init-users": ("packer ALL=(ALL) ALL\n", "permission of the build user"),
    "srv/old-key.pem": (PRIVATE_KEY, "private key"),
}
