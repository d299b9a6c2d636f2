"""imagegen.client.protobuf: compare the encoding with Google's own implementation."""

from dataclasses import fields
from typing import Any

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as some

from imagegen.client import messages
from imagegen.client.messages import Header, ListedMember, MemberAddResponse, MemberList, Status
from imagegen.client.protobuf import _Field, decode, encode

KINDS = {int: "UINT64", bool: "BOOL", str: "STRING", bytes: "BYTES"}
MESSAGES = [
    kind
    for kind in vars(messages).values()
    if isinstance(kind, type) and kind.__module__ == messages.__name__ and kind is not messages.Call
]


def get_fields(kind: type) -> dict[str, _Field]:
    return {field.name: field.metadata[_Field] for field in fields(kind)}


def create_google_classes() -> dict[type, Any]:
    """Create Google's class for each message, with the same field numbers and types."""
    file = descriptor_pb2.FileDescriptorProto(name="imagegen.proto", syntax="proto3")
    for kind in MESSAGES:
        message_type = file.message_type.add(name=kind.__name__)
        for name, field in get_fields(kind).items():
            simple = KINDS.get(field.kind)
            message_type.field.add(
                name=name,
                number=field.number,
                label=3 if field.repeated else 1,
                type=f"TYPE_{simple or 'MESSAGE'}",
                type_name=None if simple else field.kind.__name__,
            )
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    find = pool.FindMessageTypeByName
    return {kind: message_factory.GetMessageClass(find(kind.__name__)) for kind in MESSAGES}


GOOGLE_CLASSES = create_google_classes()


def generate_value(field: _Field) -> some.SearchStrategy[Any]:
    simple = {
        int: some.integers(0, 2**64 - 1),
        bool: some.booleans(),
        str: some.text(max_size=200),
        bytes: some.binary(max_size=200),
    }
    value = simple[field.kind] if field.kind in simple else generate_message(field.kind)
    return some.lists(value, max_size=3).map(tuple) if field.repeated else value


def generate_message(kind: type) -> some.SearchStrategy[Any]:
    return some.builds(
        kind, **{name: generate_value(field) for name, field in get_fields(kind).items()}
    )


def convert_to_google(message: Any) -> Any:
    """Copy a message to Google's class."""
    converted = GOOGLE_CLASSES[type(message)]()
    for name, field in get_fields(type(message)).items():
        value = getattr(message, name)
        if field.repeated:
            simple = field.kind in KINDS
            getattr(converted, name).extend(value if simple else map(convert_to_google, value))
        elif field.kind in KINDS:
            setattr(converted, name, value)
        elif value != field.kind():
            getattr(converted, name).CopyFrom(convert_to_google(value))
    return converted


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", MESSAGES)
@settings(suppress_health_check=[HealthCheck.too_slow], deadline=None)
@given(data=some.data())
def test_encoding_is_the_same_as_googles(kind: type, data: some.DataObject) -> None:
    """Both encode every message to the same bytes, and decode them again."""
    message = data.draw(generate_message(kind))
    sent = encode(message)
    expected = convert_to_google(message)
    assert sent == expected.SerializeToString(deterministic=True)
    assert GOOGLE_CLASSES[type(message)].FromString(sent) == expected
    assert decode(type(message), sent) == message


@given(sent=some.binary(max_size=100))
@example(sent=b"\0\0")  # field number 0
@example(sent=b"\x80\x80\x80\x80\x80\x01\0")  # field number beyond 32 bits
def test_random_bytes(sent: bytes) -> None:
    """Data is rejected with a ValueError unless Google's implementation accepts it."""
    for kind in (Status, MemberList, MemberAddResponse):
        try:
            decode(kind, sent)
        except ValueError:
            continue
        GOOGLE_CLASSES[kind].FromString(sent)


def test_unknown_fields_are_ignored() -> None:
    """A later release of etcd may add fields of any type."""
    unknown = bytes([15 << 3 | 0, 200, 1, 15 << 3 | 1, *b"12345678", 15 << 3 | 5, *b"1234"])
    unknown += bytes([15 << 3 | 2, 3, *b"new"])
    member = ListedMember(member_id=7, name="etcd-1")
    assert decode(ListedMember, unknown + encode(member) + unknown) == member
    header = decode(MemberList, encode(MemberList(header=Header(cluster_id=2**64 - 1)))).header
    assert header.cluster_id == 2**64 - 1


@pytest.mark.parametrize("sent", [b"\x08", b"\x08" + b"\xff" * 11, b"\x0b", b"\x12\x02\xff\xfe"])
def test_malformed_messages(sent: bytes) -> None:
    """Incomplete data, an endless number, a group, and text that is not UTF-8."""
    with pytest.raises(ValueError, match=r"ends within|64 bits|wire type|codec"):
        decode(ListedMember, sent)
