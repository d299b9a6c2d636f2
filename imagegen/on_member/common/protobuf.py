"""Read the protobuf messages in etcd's files."""

from __future__ import annotations

from typing import Any


def read_fields(message: bytes) -> dict[int, Any]:
    """Return the integers and bytes of a protobuf message by their field numbers."""
    fields: dict[int, Any] = {}
    position = 0

    def read_number() -> int:
        nonlocal position
        value = shift = 0
        while True:
            byte = message[position]
            position += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value

    while position < len(message):
        key = read_number()
        if key & 7 == 0:
            fields[key >> 3] = read_number()
        elif key & 7 == 2:
            size = read_number()
            fields[key >> 3] = message[position : position + size]
            position += size
        else:
            size = {1: 8, 5: 4}[key & 7]
            position += size
    return fields
