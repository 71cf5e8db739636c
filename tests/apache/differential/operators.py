"""Random operator calls that fit the state."""

from random import Random

from resources import ROLES, Supply, scalar
from schema import Fields, Message, call, identifier

READS = (
    "HEALTH AGENTS FRAMEWORKS EXECUTORS TASKS OPERATIONS ROLES WEIGHTS QUOTA MAINTENANCE_SCHEDULE MAINTENANCE_STATUS"
)
CONVERSIONS = {
    "RESERVE": "RESERVE_RESOURCES",
    "UNRESERVE": "UNRESERVE_RESOURCES",
    "CREATE": "CREATE_VOLUMES",
    "DESTROY": "DESTROY_VOLUMES",
}
# The reads that show what GET_STATE does not, by a part of the call's name.
SHOWN_BY = {
    "QUOTA": "GET_QUOTA",
    "WEIGHTS": "GET_WEIGHTS",
    "SCHEDULE": "GET_MAINTENANCE_SCHEDULE",
    "MAINTENANCE": "GET_MAINTENANCE_STATUS",
}


def conversion(random: Random, agent: Message) -> Message:
    name, content = Supply(random, agent.agent_info.id, random.choice(ROLES), agent.total_resources).conversion()
    return call("v1.master", CONVERSIONS.get(name, name), content | {"agent_id": agent.agent_info.id})


def any_call(random: Random, agents: list[Message], framework_id: str, quotas: Message) -> Message:
    agent = random.choice(agents)
    if random.random() < 0.35:
        return conversion(random, agent)
    target, role = {"agent_id": agent.agent_info.id}, random.choice(["quota", "other"])
    own = {"hostname": agent.agent_info.hostname, "ip": agent.pid.split("@")[1].split(":")[0]}
    machine = random.choice([own, {"hostname": "absent", "ip": "127.0.2.1"}])
    window = {"machine_ids": [machine], "unavailability": {"start": {"nanoseconds": 4 * 10**18}}}
    quota = {"role": role, "guarantees": {"licenses": {"value": 1}}, "limits": {"cpus": {"value": 1000}}}
    choices: list[tuple[float, str, Fields | None]] = [
        (10, f"GET_{random.choice(READS.split())}", None),
        (2, "UPDATE_WEIGHTS", {"weight_infos": [{"role": random.choice(ROLES), "weight": 2}]}),
        (2, "UPDATE_QUOTA", {"quota_configs": [quota], "force": True}),
        (2, "SET_QUOTA", {"quota_request": {"role": role, "guarantee": [scalar("licenses", 1)], "force": True}}),
        # Without a quota, it aborts Apache's master.
        (2 * any(it.role == role for it in quotas.infos), "REMOVE_QUOTA", {"role": role}),
        (2, "UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {"windows": [window]}}),
        (1, "START_MAINTENANCE", {"machines": [machine]}),
        (1, "STOP_MAINTENANCE", {"machines": [machine]}),
        (0.5, "DEACTIVATE_AGENT", target),
        (20 if agent.deactivated else 0.5, "REACTIVATE_AGENT", target),
        (0.3, "DRAIN_AGENT", target),
        (0.3, "MARK_AGENT_GONE", target),
        (0.5, "TEARDOWN", {"framework_id": identifier(framework_id)}),
    ]
    _, name, content = random.choices(choices, [it[0] for it in choices])[0]
    return call("v1.master", name, content)
