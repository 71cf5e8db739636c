"""The Mesos messages as classes of Google's protobuf library, so that none of the product's code takes part."""

import functools
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc

ROOT = Path(__file__).resolve().parents[3]
# The classes exist only at run time.
Message = Any
Fields = dict[str, Any]


def compile_protos() -> descriptor_pool.DescriptorPool:
    protos, pool = ROOT / "proto/protos", descriptor_pool.DescriptorPool()
    with tempfile.NamedTemporaryFile() as output:
        options = [f"-I{protos}", f"-I{Path(protoc.__file__).parent}/_proto", "--include_imports", f"-o{output.name}"]
        if protoc.main(["protoc", *options, *map(str, protos.rglob("*.proto"))]):
            raise RuntimeError("protoc failed")
        for file in descriptor_pb2.FileDescriptorSet.FromString(output.read()).file:
            pool.Add(file)
    return pool


POOL = compile_protos()


@functools.cache
def kind(name: str) -> Any:
    return message_factory.GetMessageClass(POOL.FindMessageTypeByName(name))


def internal(name: str, /, **fields: Any) -> Message:
    return kind(f"mesos.internal.{name}Message")(**fields)


def call(api: str, name: str, content: Fields | None = None, **fields: Any) -> Message:
    """A call of `v1.master`, `v1.scheduler` or `scheduler`."""
    return kind(f"mesos.{api}.Call")(type=name, **fields, **({} if content is None else {name.lower(): content}))


def name_of(message: Message) -> str:
    """`ACCEPT` or `KillTaskMessage`."""
    field = message.DESCRIPTOR.fields_by_name.get("type")
    return field.enum_type.values_by_number[message.type].name if field else message.DESCRIPTOR.name


def walk(message: Message, path: str = "") -> Iterator[tuple[str, Message]]:
    """The message and all messages in it, except the values of maps."""
    yield path, message
    for field, value in message.ListFields():
        if field.message_type and not is_map(field):
            for item in value if field.is_repeated else [value]:
                yield from walk(item, f"{path}{field.name}.")


@functools.cache
def is_map(field: Any) -> bool:
    return bool(field.message_type and field.message_type.GetOptions().map_entry)


def identifier(value: str) -> Fields:
    return {"value": value}
