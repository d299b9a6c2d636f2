"""Change clusters in containers whose network, disks or processes half work."""
