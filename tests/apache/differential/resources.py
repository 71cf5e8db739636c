"""Resources, and the tasks and operations that use them."""

from collections.abc import Callable, Iterable
from copy import deepcopy
from random import Random

from schema import Fields, Message, identifier, kind

ROLES = ["a", "a", "a/c", "b", "*"]
PORTIONS = {"cpus": 0.5, "mem": 64, "disk": 32, "gpus": 1}


def scalar(name: str, value: float, **fields: object) -> Message:
    return kind("mesos.v1.Resource")(name=name, type="SCALAR", scalar={"value": value}, **fields)


def upgraded(resource: Message) -> Message:
    resource = deepcopy(resource)
    if resource.role != "*" and not resource.reservations:
        how = "DYNAMIC" if resource.HasField("reservation") else "STATIC"
        resource.reservations.add(type=how, role=resource.role).MergeFrom(resource.reservation)
    resource.ClearField("role")
    resource.ClearField("reservation")
    return resource


def is_volume(resource: Message) -> bool:
    return resource.disk.HasField("persistence")


def is_dynamic(resource: Message) -> bool:
    return any(it.type == it.DYNAMIC for it in resource.reservations)


class Supply:
    """An offer, or all resources of an agent."""

    def __init__(self, random: Random, agent_id: Message, role: str, resources: Iterable[Message]) -> None:
        self.random, self.agent_id, self.role = random, agent_id, role
        self.resources = sorted(map(upgraded, resources), key=lambda it: it.SerializePartialToString())

    def name(self, prefix: str) -> str:
        """Now and then one that is in use."""
        return f"{prefix}{self.random.randrange(2 if self.random.random() < 0.1 else 10**6)}"

    def take(self, is_wanted: Callable[[Message], object]) -> Message:
        """A portion of a resource, or unreserved disk if none fits."""
        resource = deepcopy(self.random.choice([it for it in self.resources if is_wanted(it)] or [scalar("disk", 32)]))
        if resource.ranges.range:
            del resource.ranges.range[1:]
            resource.ranges.range[0].end = resource.ranges.range[0].begin
        elif resource.HasField("scalar") and not resource.HasField("disk"):
            resource.scalar.value = min(resource.scalar.value, PORTIONS.get(resource.name, 1))
        return resource

    def named(self, *names: str) -> list[Message]:
        def take(name: str) -> Message:
            resource = self.take(lambda it: it.name == name)
            if resource.HasField("disk") and not resource.HasField("shared") and self.random.random() < 0.98:
                self.resources.remove(resource)
            return resource

        return [take(name) for name in names]

    def task(self) -> Fields:
        label = {"labels": [{"key": "k", "value": "v"}]}
        variables = {"variables": [{"name": "A", "value": "1"}]}
        volume = {"container_path": "/in", "host_path": "/out", "mode": "RO"}
        extras: list[Fields] = [
            {"labels": label, "discovery": {"visibility": "CLUSTER", "ports": {"ports": [{"number": 80}]}}},
            {"command": {"value": "true", "environment": variables, "uris": [{"value": "/file"}]}},
            {"container": {"type": "MESOS", "volumes": [volume], "linux_info": {}, "network_infos": [{}]}},
            {"container": {"type": "MESOS", "mesos": {"image": {"type": "DOCKER", "docker": {"name": "image"}}}}},
            {"container": {"type": "DOCKER", "docker": {"image": "image"}}},
            {"health_check": {"type": "COMMAND", "command": {"value": "true"}}},
            {"health_check": {"type": "HTTP", "http": {"port": 80}}},
            {"check": {"type": "TCP", "tcp": {"port": 80}}},
            {"kill_policy": {"grace_period": {"nanoseconds": 1}}},
            {"limits": {"cpus": {"value": 2}, "mem": {"value": 128}}},
        ]
        return {
            "name": "task",
            "task_id": identifier(self.name("task")),
            "agent_id": self.agent_id,
            "resources": self.named("cpus", "mem", *self.random.choice([[], [], ["disk"], ["ports"]])),
            "command": {"value": "true"},
        } | self.random.choice(extras + [{}] * 4)

    def launch(self, framework_id: Fields, is_group: bool) -> Fields:
        tasks = [self.task() for _ in range(self.random.choice([1, 2] if is_group else [1] * 7 + [2]))]
        executor: Fields = {"executor_id": identifier(self.name("executor")), "framework_id": framework_id}
        executor["resources"] = self.named("cpus", "mem", "disk")
        if is_group:
            return {"executor": executor | {"type": "DEFAULT"}, "task_group": {"tasks": tasks}}
        if self.random.random() < 0.4:
            for task in tasks:
                task.update(command=None, executor=executor | {"command": {"value": "executor"}})
        return {"task_infos": tasks}

    def can_reserve(self, resource: Message) -> bool:
        return not is_volume(resource) and all(self.role.startswith(f"{it.role}/") for it in resource.reservations)

    def conversion(self) -> tuple[str, Fields]:
        """An operation other than a launch."""
        names = ["RESERVE", "RESERVE", "UNRESERVE", "CREATE", "CREATE", "DESTROY"]
        name = self.random.choice(
            names + ["GROW_VOLUME", "SHRINK_VOLUME", "DESTROY"] * any(map(is_volume, self.resources))
        )
        if name == "RESERVE":
            resources = [self.take(self.can_reserve) for _ in range(self.random.choice([1, 2, 3]))]
            labels = self.random.choice([None, {"labels": [{"key": "id", "value": self.name("")}]}])
            # Frameworks such as Marathon list what a task does not need, with an amount of zero.
            resources += [scalar("disk", 0)] * (self.random.random() < 0.1)
            for resource in resources:
                resource.reservations.add(
                    type="DYNAMIC", role="b" if self.role == "*" else self.role, principal="principal", labels=labels
                )
            return name, {"resources": resources}
        if name == "UNRESERVE":
            return name, {"resources": [self.take(is_dynamic)]}
        if name == "CREATE":
            volume = self.take(lambda it: it.name == "disk" and it.reservations and not is_volume(it))
            volume.disk.persistence.id, volume.disk.persistence.principal = self.name("volume"), "principal"
            volume.disk.volume.container_path, volume.disk.volume.mode = "data", volume.disk.volume.RW
            if self.random.random() < 0.2:
                volume.shared.SetInParent()
            return name, {"volumes": [volume]}
        volume = self.take(is_volume)
        if name == "GROW_VOLUME":
            return name, {"volume": volume, "addition": scalar("disk", 8, reservations=volume.reservations)}
        return name, {"volumes": [volume]} if name == "DESTROY" else {"volume": volume, "subtract": {"value": 8}}
