"""Encode and decode Protocol Buffers (protobuf.dev, programming-guides/encoding).

A message is a dataclass whose fields have the protocol's numbers. Unknown fields are ignored, and
missing fields have their defaults. Numbers are unsigned. Packed lists, maps and groups are not
supported.
"""

import dataclasses
from collections.abc import Iterator
from typing import Any, NamedTuple

_VARINT, _FIXED64, _LENGTH, _FIXED32 = 0, 1, 2, 5


class _Field(NamedTuple):
    """The encoding of a field; ``kind`` is its Python type, or the class of a nested message."""

    number: int
    kind: type
    repeated: bool


def declare_field(number: int, kind: type, *, repeated: bool = False) -> Any:
    """Declare a field: a number, a flag, text, bytes or a nested message, or a list of these.

    Bytes are not in the repr, because they may be long or secret.
    """
    default, metadata = () if repeated else kind(), {_Field: _Field(number, kind, repeated)}
    return dataclasses.field(default=default, repr=kind is not bytes, metadata=metadata)


def _get_fields(kind: Any) -> dict[int, tuple[str, _Field]]:
    """Return the name and the encoding of each field, by number."""
    fields = ((field.name, field.metadata[_Field]) for field in dataclasses.fields(kind))
    return {encoding.number: (name, encoding) for name, encoding in fields}


def encode(message: Any) -> bytes:
    """Encode a message. Fields with their default value are omitted."""
    data = b""
    for name, field in _get_fields(type(message)).values():
        value = getattr(message, name)
        if field.repeated:
            data += b"".join(_encode_field(field, item) for item in value)
        elif value != field.kind():
            data += _encode_field(field, value)
    return data


def _encode_field(field: _Field, value: Any) -> bytes:
    if isinstance(value, int):
        return _encode_varint(field.number << 3 | _VARINT) + _encode_varint(value)
    data: bytes = (
        value.encode() if field.kind is str else value if field.kind is bytes else encode(value)
    )
    return _encode_varint(field.number << 3 | _LENGTH) + _encode_varint(len(data)) + data


def decode[Message](kind: type[Message], data: bytes) -> Message:
    """Decode a message of this class.

    Raises:
        ValueError: the data is malformed, or a field has an unexpected type.
    """
    fields = _get_fields(kind)
    values: dict[str, Any] = {}
    for number, wire_type, raw in _split_fields(data):
        if number not in fields:
            continue
        name, field = fields[number]
        if wire_type != (_VARINT if field.kind in (int, bool) else _LENGTH):
            raise ValueError(f"field {number} of {kind.__name__} has an unexpected type")
        value = _decode_value(field.kind, raw)
        values[name] = (*values.get(name, ()), value) if field.repeated else value
    return kind(**values)


def _decode_value(kind: type, value: Any) -> Any:
    if kind is str:
        return value.decode()
    return kind(value) if kind in (int, bool, bytes) else decode(kind, value)


def _split_fields(data: bytes) -> Iterator[tuple[int, int, int | bytes]]:
    """Return the number, the wire type and the raw value of each field."""
    position = 0
    while position < len(data):
        tag, position = _read_varint(data, position)
        if not 8 <= tag < 1 << 32:
            raise ValueError(f"invalid field number {tag >> 3}")
        wire_type = tag & 7
        if wire_type == _VARINT:
            value, position = _read_varint(data, position)
            yield tag >> 3, wire_type, value
            continue
        if wire_type == _LENGTH:
            length, position = _read_varint(data, position)
        elif wire_type in (_FIXED64, _FIXED32):
            length = 8 if wire_type == _FIXED64 else 4
        else:
            raise ValueError(f"unknown wire type {wire_type}")
        if position + length > len(data):
            raise ValueError("the message ends within a field")
        yield tag >> 3, wire_type, data[position : position + length]
        position += length


def _encode_varint(value: int) -> bytes:
    data = bytearray()
    while value > 0x7F:
        data.append(value & 0x7F | 0x80)
        value >>= 7
    data.append(value)
    return bytes(data)


def _read_varint(data: bytes, position: int) -> tuple[int, int]:
    """Return the number at a position, and the position after it."""
    value = 0
    for shift in range(0, 70, 7):
        if position >= len(data):
            raise ValueError("the message ends within a number")
        byte = data[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value % 2**64, position
    raise ValueError("a number has more than 64 bits")
