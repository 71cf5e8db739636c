"""Random scheduler calls that fit the state."""

from dataclasses import dataclass
from random import Random

from agents import unique
from resources import ROLES, Supply
from schema import Fields, Message, call, identifier, internal, kind, name_of

CAPABILITIES = kind("mesos.v1.FrameworkInfo.Capability").Type
FAILOVER_TIMEOUT = 3600


def framework_info(random: Random) -> Message:
    capabilities = [it for it in CAPABILITIES.keys()[1:] if random.random() < 0.6]
    roles = sorted(set(random.sample(ROLES, 2)))
    minimum = {"min_allocatable_resources": {"quantities": [{"quantities": {"cpus": {"value": 1}}}]}}
    return kind("mesos.v1.FrameworkInfo")(
        user="nobody",
        name="framework",
        principal="principal",
        checkpoint=True,
        offer_filters={roles[0]: minimum} if random.random() < 0.2 else None,
        failover_timeout=FAILOVER_TIMEOUT,
        capabilities=[{"type": it} for it in capabilities],
        **({"roles": roles} if "MULTI_ROLE" in capabilities else {"role": random.choice(roles)}),
    )


def roles_of(info: Message) -> list[str]:
    return (
        list(info.roles) if any(CAPABILITIES.Name(it.type) == "MULTI_ROLE" for it in info.capabilities) else [info.role]
    )


@dataclass
class Scheduler:
    peer: str
    id: str = ""

    @property
    def api(self) -> str:
        return "scheduler" if "@" in self.peer else "v1.scheduler"

    def call(self, name: str, content: Fields | None = None) -> Message:
        return call(self.api, name, content, framework_id=identifier(self.id) if self.id else None)

    def accept(self, random: Random, offers: list[Message]) -> Message:
        offer = random.choice(offers)
        content: Fields = {
            "offer_ids": [it.id for it in offers] if random.random() < 0.03 else [offer.id],
            "filters": {},
        }
        if random.random() < 0.05:
            return self.call("DECLINE", content)
        supply = Supply(random, offer.agent_id, offer.allocation_info.role, offer.resources)
        return self.call(
            "ACCEPT",
            content | {"operations": [self.operation(random, supply) for _ in range(random.choice([1, 1, 1, 2]))]},
        )

    def operation(self, random: Random, supply: Supply) -> Fields:
        if name := random.choice(["LAUNCH", "LAUNCH", "LAUNCH_GROUP", "", ""]):
            return {"type": name, name.lower(): supply.launch(identifier(self.id), name == "LAUNCH_GROUP")}
        name, content = supply.conversion()
        wants_feedback = self.api == "v1.scheduler" and random.random() < 0.5
        return {
            "type": name,
            name.lower(): content,
            "id": identifier(supply.name("operation")) if wants_feedback else None,
        }

    def other_call(self, random: Random, state: Message, agent_id: Message) -> Message:
        tasks = [it for it in state.get_tasks.tasks if it.framework_id.value == self.id]
        if random.random() < 0.2:
            tasks = [*state.get_tasks.tasks, *state.get_tasks.completed_tasks]
        unknown = kind("mesos.v1.Task")(task_id=identifier("unknown"), agent_id=agent_id)
        task = random.choice(sorted(tasks, key=lambda it: it.task_id.value) or [unknown])
        target = {"task_id": task.task_id, "agent_id": task.agent_id}
        executor = {"executor_id": identifier(task.executor_id.value or "unknown"), "agent_id": task.agent_id}
        operation = {"operation_id": identifier("operation0"), "agent_id": agent_id}
        offer_ids = [identifier("expired")]
        choices: list[tuple[float, str, Fields | None]] = [
            (6, "KILL", target),
            (1, "ACKNOWLEDGE", target | {"uuid": task.status_update_uuid or unique()}),
            (3, "RECONCILE", {"tasks": random.choice([[], [target]])}),
            (1, "RECONCILE_OPERATIONS", {"operations": random.choice([[], [operation]])}),
            (0.5, "ACKNOWLEDGE_OPERATION_STATUS", operation | {"uuid": unique()}),
            (1, "SHUTDOWN", executor),
            (1, "MESSAGE", executor | {"data": b"data"}),
            (0.5, "REQUEST", {"requests": [{"agent_id": agent_id}]}),
            (1, "REVIVE", {}),
            (0.5, "SUPPRESS", {}),
            (
                0.5,
                "ACCEPT",
                {"offer_ids": offer_ids, "operations": [self.operation(random, Supply(random, agent_id, "a", []))]},
            ),
            (0.3, "ACCEPT_INVERSE_OFFERS", {"inverse_offer_ids": offer_ids}),
            (0.3, "DECLINE_INVERSE_OFFERS", {"inverse_offer_ids": offer_ids}),
            (0.5, "TEARDOWN", None),
        ]
        _, name, content = random.choices(choices, [it[0] for it in choices])[0]
        return self.call(name, content)

    def acknowledgement(self, event: Message) -> Message | None:
        if name_of(event) in ("UPDATE", "StatusUpdateMessage") and (status := event.update.status).uuid:
            return self.call(
                "ACKNOWLEDGE", {"agent_id": status.agent_id, "task_id": status.task_id, "uuid": status.uuid}
            )
        if name_of(event) == "UPDATE_OPERATION_STATUS" and (status := event.update_operation_status.status).uuid.value:
            content = {"agent_id": status.agent_id, "operation_id": status.operation_id, "uuid": status.uuid.value}
            return self.call("ACKNOWLEDGE_OPERATION_STATUS", content)
        return None


def older_form(it: Message) -> Message:
    """The message that drivers before Mesos 0.24 and mesos-go send instead of this call, if there is one."""
    name, own = name_of(it), {"framework_id": it.framework_id}
    if name == "SUBSCRIBE" and it.HasField("framework_id"):
        return internal("ReregisterFramework", framework=it.subscribe.framework_info, failover=it.subscribe.force)
    if name == "SUBSCRIBE":
        return internal("RegisterFramework", framework=it.subscribe.framework_info)
    if name == "ACCEPT":
        tasks = [task for operation in it.accept.operations for task in operation.launch.task_infos]
        return internal("LaunchTasks", **own, tasks=tasks, offer_ids=it.accept.offer_ids, filters={})
    if name == "KILL":
        return internal("KillTask", **own, task_id=it.kill.task_id)
    if name == "ACKNOWLEDGE":
        part = it.acknowledge
        return internal(
            "StatusUpdateAcknowledgement", **own, slave_id=part.agent_id, task_id=part.task_id, uuid=part.uuid
        )
    if name == "RECONCILE":
        statuses = [{"task_id": task.task_id, "state": "TASK_RUNNING"} for task in it.reconcile.tasks]
        return internal("ReconcileTasks", **own, statuses=statuses)
    if name == "MESSAGE":
        part = it.message
        return internal(
            "FrameworkToExecutor", **own, slave_id=part.agent_id, executor_id=part.executor_id, data=part.data
        )
    older = {"TEARDOWN": "UnregisterFramework", "REVIVE": "ReviveOffers", "REQUEST": "ResourceRequest"}
    return internal(older[name], **own) if name in older else it
