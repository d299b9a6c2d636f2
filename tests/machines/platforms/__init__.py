"""Boot members from the files of each kind of target, on a disk with its own bootloader.

clouds            EC2, OpenStack, Google Compute Engine and Hetzner, with a metadata service
hypervisors       a config drive, Proxmox VE's ISO, vSphere's guestinfo and the script for QEMU
libvirt           the commands in docs/platforms.md, as an ordinary user
lifecycle         what all members must do: form a cluster, and keep a write over a reboot
metadata_service  the web server that simulates the clouds
scenarios         the image of each test
"""
