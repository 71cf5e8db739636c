"""The messages of scripted agents, which confirm whatever they are asked to do."""

import uuid
from collections.abc import Iterator

from resources import scalar
from schema import Fields, Message, identifier, internal, kind, name_of

# Of each launched task, by the ids of its framework and its own.
EXECUTOR_IDS: dict[tuple[str, str], str] = {}
# The step in which it was killed.
KILLED: dict[tuple[str, str], int] = {}


def registration(number: int) -> Message:
    # Apache's sum of a framework's resources is wrong if it uses the same port or mount point on two agents.
    hostname, first_port = f"host{number}", 31000 + 200 * number
    ports = {"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": first_port, "end": first_port + 100}]}}
    mount = {"source": {"type": "MOUNT", "mount": {"root": f"/mnt/{number}"}}}
    resources = [scalar("cpus", 64), scalar("mem", 65536), scalar("disk", 8192), ports]
    resources += [
        scalar("cpus", 4, role="a"),
        scalar("disk", 1024, role="a"),
        scalar("disk", 100, role="b", disk=mount),
    ]
    attribute = {"name": "rack", "type": "TEXT", "text": {"value": hostname}}
    return internal(
        "RegisterSlave",
        slave={"hostname": hostname, "port": 5051, "resources": resources, "attributes": [attribute]},
        version="1.11.0",
        agent_capabilities=[{"type": it} for it in kind("mesos.v1.AgentInfo.Capability").Type.values()[1:]],
        resource_version_uuid={"value": unique(hostname)},
    )


def unique(*parts: object) -> bytes:
    return uuid.uuid5(uuid.NAMESPACE_OID, repr(parts)).bytes


def update(pid: str, agent_id: str, framework_id: Message, task_id: Message, state: str, step: int) -> Message:
    common: Fields = {"uuid": unique(task_id.value, step), "timestamp": 1}
    common["executor_id"] = identifier(EXECUTOR_IDS.get((framework_id.value, task_id.value)) or task_id.value)
    status = {
        "task_id": task_id,
        "state": state,
        "source": "SOURCE_EXECUTOR",
        "agent_id": identifier(agent_id),
    } | common
    content = {"framework_id": framework_id, "slave_id": identifier(agent_id), "status": status, "latest_state": state}
    return internal("StatusUpdate", update=content | common, pid=pid)


def reactions(pid: str, agent_id: str, message: Message, step: int) -> Iterator[Message]:
    name, own = name_of(message), identifier(agent_id)
    if name.startswith("RunTask"):
        for task in [message.task] if name == "RunTaskMessage" else message.task_group.tasks:
            executor = task.executor if name == "RunTaskMessage" else message.executor
            KILLED.pop((message.framework.id.value, task.task_id.value), None)
            EXECUTOR_IDS[message.framework.id.value, task.task_id.value] = executor.executor_id.value
            yield update(pid, agent_id, message.framework.id, task.task_id, "TASK_RUNNING", step)
    elif (
        name == "KillTaskMessage"
        and KILLED.setdefault((message.framework_id.value, message.task_id.value), step) == step
    ):
        yield update(pid, agent_id, message.framework_id, message.task_id, "TASK_KILLED", step)
    elif name == "ShutdownExecutorMessage":
        yield internal(
            "ExitedExecutor", slave_id=own, framework_id=message.framework_id, executor_id=message.executor_id, status=0
        )
    elif name == "FrameworkToExecutorMessage":
        yield kind("mesos.internal.ExecutorToFrameworkMessage").FromString(message.SerializeToString())
    elif name == "ApplyOperationMessage":
        status: Fields = {"state": "OPERATION_FINISHED", "agent_id": own}
        if message.operation_info.HasField("id"):
            status |= {
                "operation_id": message.operation_info.id,
                "uuid": {"value": unique(message.operation_info.id.value, step)},
            }
        framework_id = message.framework_id if message.HasField("framework_id") else None
        yield internal(
            "UpdateOperationStatus",
            framework_id=framework_id,
            slave_id=own,
            status=status,
            latest_status=status,
            operation_uuid=message.operation_uuid,
        )
