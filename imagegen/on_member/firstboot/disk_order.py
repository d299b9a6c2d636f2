"""Find the data disk if the kernel has given its name to the disk with the private keys."""

from __future__ import annotations

import re


def name_next_disk(device: str) -> str:
    """Return the kernel's next disk name, such as /dev/nvme2n1 after /dev/nvme1n1."""
    # The name of an NVMe disk ends with the number of its namespace, such as n1.
    [(start, last, end)] = re.findall(r"^(.*?)(\d+|[a-z])(n\d+)?$", device)
    return f"{start}{int(last) + 1 if last.isdigit() else chr(ord(last) + 1)}{end}"
