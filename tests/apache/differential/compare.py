"""The differences between two messages, and the list of those that are deliberate."""

import functools
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from schema import ROOT, Message, is_map, kind

# Only their presence is compared: they differ between any two runs.
RANDOM = re.compile(r"\.(timestamp|\w+_time|master_info|operation_uuid|Operation\.uuid|OfferID\.value)$")
# Offers are compared as events.
OFFERED = re.compile(r"Response\..*\.(offers|inverse_offers|offered_resources)$")


class Tree(dict[str, Any]):
    """A message. Lists are sorted by their items' keys."""

    key: str


def tree(message: Message) -> Tree:
    return cached_tree(message.DESCRIPTOR.full_name, message.SerializePartialToString())


@functools.cache
def cached_tree(name: str, data: bytes) -> Tree:
    result = Tree()
    for field, value in kind(name).FromString(data).ListFields():
        if OFFERED.search(field.full_name):
            continue
        if RANDOM.search(field.full_name):
            result[field.name] = "any"
        elif is_map(field):
            result[field.name] = {key: tree(value[key]) for key in sorted(value)}
        elif field.is_repeated:
            if field.message_type and field.message_type.name == "Resource":
                value = summed(value)
            items = [convert(field, item) for item in value]
            # The order of statuses and reservations has a meaning.
            result[field.name] = items if field.name in ("statuses", "reservations") else sorted(items, key=key_of)
        else:
            result[field.name] = convert(field, value)
    for empty in [name for name, value in result.items() if value == []]:
        del result[empty]
    result.key = identity(result)
    return result


def summed(resources: list[Message]) -> list[Message]:
    """Mesos adds up the entries of one kind, counts in thousandths, and ignores amounts of zero."""
    kinds: dict[bytes, Message] = {}
    for resource in resources:
        amount = resource.scalar.value
        resource.ClearField("scalar")
        first = kinds.setdefault(resource.SerializePartialToString(), resource)
        first.scalar.value = round(first.scalar.value + amount, 3)
    return [it for it in kinds.values() if it.scalar.value or it.ranges.range or it.set.item]


def identity(item: Tree) -> str:
    """Pairs the items of two lists, even if they differ in other fields."""
    inner = item.get("framework_info") or item.get("agent_info") or item.get("executor_info") or item.get("info", {})
    names = "framework_id", "task_id", "executor_id", "agent_id", "id"
    ids = [it[name] for it in (item, inner) for name in names if name in it]
    if "type" in item:
        return repr([ids, *(item.get(name) for name in ("name", "reservations", "allocation_info", "disk")), item])
    return repr([ids, item.get("state"), inner.get("type"), item.get("latest_status")] if ids else item)


def key_of(item: Any) -> Any:
    return item.key if isinstance(item, Tree) else item


def convert(field: Any, value: Any) -> Any:
    if field.message_type:
        return tree(value)
    return field.enum_type.values_by_number[value].name if field.enum_type else value


def differences(apache: Any, ours: Any, place: str = "") -> Iterator[str]:
    """Lines of the form `PLACE: APACHE != OURS`."""
    if apache == ours:
        return
    if isinstance(apache, Tree) and isinstance(ours, Tree):
        # Trees are shared and never freed, and most of the state is the same as after the previous call.
        key = id(apache), id(ours), place
        if key not in COMPARED:
            COMPARED[key] = list(differences(dict(apache), dict(ours), place))
        yield from COMPARED[key]
    elif isinstance(apache, dict) and isinstance(ours, dict):
        for name in apache | ours:
            yield from differences(apache.get(name), ours.get(name), f"{place}.{name}" if place else name)
    elif isinstance(apache, list) and isinstance(ours, list):
        if len(apache) == len(ours):
            for pair in zip(apache, ours, strict=True):
                yield from differences(*pair, f"{place}[]")
        else:
            yield f"{place}[]: {without(apache, ours)} != {without(ours, apache)}"
    else:
        yield f"{place}: {apache!r} != {ours!r}"


COMPARED: dict[tuple[int, int, str], list[str]] = {}


def without(items: list[Any], others: list[Any]) -> list[Any]:
    surplus = Counter(map(key_of, items)) - Counter(map(key_of, others))
    return [item for item in items if surplus[key_of(item)]]


@dataclass(frozen=True)
class Deliberate:
    """A line of `tests/captures/differences.tsv`."""

    call: re.Pattern[str]
    difference: re.Pattern[str]
    # The two states differ from here on.
    diverges: bool
    reason: str


def read_list() -> list[Deliberate]:
    rows = [line.split("\t") for line in (ROOT / "tests/captures/differences.tsv").read_text().splitlines()]
    return [
        Deliberate(re.compile(it[1]), re.compile(it[2]), it[3] == "diverges", it[4]) for it in rows if it[0] == "live"
    ]


DELIBERATE = read_list()


@functools.cache
def candidates(difference: str) -> list[Deliberate]:
    return [it for it in DELIBERATE if it.difference.search(difference)]


def explanation(call: str, difference: str) -> Deliberate | None:
    return next((it for it in candidates(difference) if it.call.search(call)), None)
