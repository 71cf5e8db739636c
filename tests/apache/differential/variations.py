"""Rewrites a call as other clients would. It follows the schema, so it also reaches deprecated and rare fields."""

from random import Random
from typing import Any

from schema import Message, is_map, walk

# Fields from this number on are known only to mesoraft.
FIRST_EXTENSION = 1000


def vary(message: Message, random: Random) -> list[str]:
    """Returns what it has changed."""
    parts = list(walk(message))
    resources = [it for _, it in parts if it.DESCRIPTOR.name == "Resource"]
    resource_format, is_allocated = random.choice(["new", "new", "old", "both"]), random.random() < 0.5
    for resource in resources:
        write_resource(resource, resource_format, is_allocated)
    changes = []
    for _ in range(random.choice([0, 0, 0, 1, 1, 1, 2])):
        # Otherwise most changes would hit resources.
        fields = {
            (it.DESCRIPTOR.name, field.name): (path, it, field)
            for path, it in random.sample(parts, len(parts))
            for field in it.DESCRIPTOR.fields
            if is_variable(it, field)
        }
        if fields:
            path, part, field = fields[random.choice(sorted(fields))]
            changes.append(f"{path}{field.name} {change(part, field, random)}")
    return changes


def is_variable(part: Message, field: Any) -> bool:
    if part.DESCRIPTOR.name == "Call":
        return field.name == "framework_id" or (
            field.name not in ("type", "remove_quota") and part.HasField(field.name)
        )
    if part.DESCRIPTOR.name == "RemoveQuota":
        # Any other role aborts Apache's master.
        return False
    return field.number < FIRST_EXTENSION


def write_resource(resource: Message, resource_format: str, is_allocated: bool) -> None:
    if not is_allocated:
        resource.ClearField("allocation_info")
    if resource_format == "new" or len(resource.reservations) > 1:
        return
    resource.role = "*"
    for reservation in resource.reservations:
        resource.role = reservation.role
        if reservation.type == reservation.DYNAMIC:
            resource.reservation.CopyFrom(reservation)
            resource.reservation.ClearField("type")
            resource.reservation.ClearField("role")
    if resource_format == "old":
        resource.ClearField("reservations")


def change(part: Message, field: Any, random: Random) -> str:
    value = getattr(part, field.name)
    is_set = len(value) if field.is_repeated else part.HasField(field.name)
    # Generated code cannot leave out a required field.
    may_be_absent = is_set and (not field.is_required or random.random() < 0.2)
    choices = (
        ["empty", "filled"] + ["absent"] * 2 * bool(may_be_absent) + ["repeated"] * bool(is_set and field.is_repeated)
    )
    how = "absent" if is_map(field) else random.choice(choices)
    if how == "repeated":
        value.append(random.choice(value))
        return how
    if how == "absent" or not field.is_repeated:
        part.ClearField(field.name)
    if how != "absent":
        fill(part, field, random if how == "filled" else None)
    return how


def fill(part: Message, field: Any, random: Random | None, depth: int = 0) -> None:
    """Sets or appends a value: the default one without `random`."""
    value = getattr(part, field.name)
    if field.message_type:
        inner = value.add() if field.is_repeated else value
        inner.SetInParent()
        for it in field.message_type.fields:
            if it.is_required or (
                random and depth < 3 and not is_map(it) and it.number < FIRST_EXTENSION and random.random() < 0.4
            ):
                fill(inner, it, random, depth + 1)
    elif field.is_repeated:
        value.append(sample(field, random or Random(0)) if random or field.type != field.TYPE_STRING else "")
    else:
        setattr(part, field.name, sample(field, random) if random else field.default_value)


def sample(field: Any, random: Random) -> Any:
    if field.enum_type:
        # Apache's master aborts when it logs a resource of this type.
        return random.choice([it for it in field.enum_type.values if it.name != "TEXT"]).number
    values: dict[int, list[Any]] = {
        field.TYPE_STRING: ["a", "b", "x", "*", "a/c", "two words", "é", "/tmp", "."],
        field.TYPE_BYTES: [b"data", bytes(range(16))],
        field.TYPE_BOOL: [True, False],
        field.TYPE_DOUBLE: [1, 0.5, 64, -1, 0.0001, 1.23456, 1e12],
        field.TYPE_INT64: [1, -1, 10**12],
    }
    return random.choice(values.get(field.type, [1, 80, 31000]))
