"""Virtual machines that boot from their seeds. Needs root and a Debian host; works without KVM.

host         requirements of the host: programs and a Debian mirror
image        a minimal Debian disk for the guests, and the packages they install
cloud_image  a disk with partitions and GRUB, like Debian's cloud images
network      an isolated LAN in a network namespace
machine      one virtual machine: power, disks, serial console, guest agent
scripted     a machine that the script of target qemu starts
cluster      the members of one imagegen output directory
testbed      an image, a LAN and a folder for builds
"""
