"""Containers and virtual machines that boot from their seeds. Needs root and a Debian host.

host               requirements of the host: programs and a Debian mirror
image              a minimal Debian disk for the guests, and the packages they install
cloud_image        a disk with partitions and GRUB, like Debian's cloud images
network            an isolated LAN in a network namespace
machine            what both kinds have: power, a root disk, a console, and commands
container          a machine in systemd-nspawn
vm                 a machine in QEMU, which works without KVM
agent              commands in a virtual machine
scripted           a virtual machine that the script of target qemu starts
cluster            the members of one imagegen output directory, of either kind
container_cluster  an operator's directory with SSH, and containers that come and go
power_cut          the end of each scenario with containers
testbed            an image, a LAN and a folder for builds
"""
