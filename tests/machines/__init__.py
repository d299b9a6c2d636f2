"""Boot real virtual machines, to prove what imagegen promises of their first boot.

    host         requirements of the host: programs and a Debian mirror
    image        a minimal Debian disk for the guests, and the packages they install
    cloud_image  a disk with partitions and GRUB, like Debian's cloud images
    network      an isolated LAN in a network namespace
    machine      one virtual machine: power, disks, serial console, guest agent
    cluster      the members of one imagegen output directory
    site         an image, a LAN and a folder for builds
    drill        incidents in a running cluster, and their visible effects
    scenario     clusters with other seeds, disks and networks
    platforms    boots from the files of each kind of target
    report       the results of a run

Needs root and a Debian host; works without KVM. `python -m tests.machines --help`.
"""
