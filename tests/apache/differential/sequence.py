"""The calls of one seed."""

from copy import deepcopy
from random import Random

import operators
from pair import Pair, Received, offers_in
from schedulers import Scheduler, framework_info, older_form, roles_of
from schema import Fields, Message, call, name_of
from variations import vary

AGENTS = 2
FRAMEWORKS_MAX = 4


class Sequence:
    def __init__(self, pair: Pair, seed: int) -> None:
        self.pair, self.random = pair, Random(seed)
        self.schedulers: dict[str, Scheduler] = {}

    def agents(self) -> list[Message]:
        return (
            sorted(self.pair.state.get_agents.agents, key=lambda it: it.agent_info.id.value) if self.pair.state else []
        )

    def step(self) -> None:
        pair, random = self.pair, self.random
        while len(self.agents()) < AGENTS:
            pair.add_agent()
        if not pair.trigger:
            pair.add_trigger()
        infos = {it.framework_info.id.value: it.framework_info for it in pair.state.get_frameworks.frameworks}
        self.schedulers = {key: it for key, it in self.schedulers.items() if key in infos}
        draw = random.random()
        if not self.schedulers or draw < 0.08:
            return self.subscribe(None, framework_info(random))
        scheduler = random.choice(list(self.schedulers.values()))
        info = deepcopy(infos[scheduler.id])
        if len(self.schedulers) > FRAMEWORKS_MAX:
            self.send(scheduler.call("TEARDOWN"), scheduler)
        elif draw < 0.18:
            if random.random() < 0.3:
                info = framework_info(random)
                info.id.value = scheduler.id
            if draw < 0.14:
                return self.subscribe(scheduler, info)
            self.send(scheduler.call("UPDATE_FRAMEWORK", self.subscription(info)), scheduler)
            self.rest(scheduler)
        elif draw < 0.5:
            self.use_offers(scheduler, roles_of(info))
        elif draw < 0.75:
            message = scheduler.other_call(random, pair.state, random.choice(self.agents()).agent_info.id)
            self.send(message, scheduler)
            if name_of(message) == "REVIVE":
                self.rest(scheduler)
        else:
            message = operators.any_call(random, self.agents(), scheduler.id, pair.apache.read("GET_QUOTA").status)
            self.send(message)
            for part, read in operators.SHOWN_BY.items():
                if part in name_of(message):
                    pair.send(call("v1.master", read))

    def send(self, message: Message, scheduler: Scheduler | None = None) -> Received:
        """Sends a variation of the call, and acknowledges most of the resulting updates."""
        if scheduler and scheduler.api == "scheduler" and self.random.random() < 0.3:
            message = older_form(message)
        changes = vary(message, self.random)
        self.pair.counts.update(["calls", f"sent {name_of(message)}", *["varied calls"] * bool(changes)])
        as_json = "v1" in message.DESCRIPTOR.full_name and self.random.random() < 0.3
        received = self.pair.send(message, scheduler.peer if scheduler else "", as_json, ", ".join(changes))
        for peer, event in received:
            if (
                scheduler
                and peer == scheduler.peer
                and (answer := scheduler.acknowledgement(event))
                and self.random.random() < 0.8
            ):
                self.send(answer, scheduler)
        return received

    def subscription(self, info: Message) -> Fields:
        predicate = self.random.choice(["text_equals", "text_not_equals"])
        constraint = {"selector": {"attribute_name": "rack"}, "predicate": {predicate: {"value": "host0"}}}
        constraints = {role: {"groups": [{"attribute_constraints": [constraint]}]} for role in roles_of(info)}
        return {
            "framework_info": info,
            "suppressed_roles": self.random.choice([[], roles_of(info)]),
            "offer_constraints": {"role_constraints": constraints} if self.random.random() < 0.15 else None,
        }

    def subscribe(self, former: Scheduler | None, info: Message) -> None:
        name, content = f"scheduler{len(self.pair.history)}", self.subscription(info)
        scheduler = Scheduler(self.pair.new_pid(name) if self.random.random() < 0.4 else name, info.id.value)
        if scheduler.api == "scheduler":
            content["force"] = self.random.random() < 0.7
            if former and former.api == "scheduler" and self.random.random() < 0.3:
                scheduler.peer = former.peer
        for _, event in self.send(scheduler.call("SUBSCRIBE", content), scheduler):
            if name_of(event) in ("SUBSCRIBED", "FrameworkRegisteredMessage", "FrameworkReregisteredMessage"):
                scheduler.id = getattr(event, "subscribed", event).framework_id.value
                self.schedulers = {key: it for key, it in self.schedulers.items() if it.peer != scheduler.peer}
                self.schedulers[scheduler.id] = scheduler
                self.rest(scheduler)

    def use_offers(self, scheduler: Scheduler, roles: list[str]) -> None:
        revive = scheduler.call("REVIVE", {"roles": self.random.sample(roles, min(1, len(roles)))})
        self.pair.counts["calls"] += 1
        received = self.pair.send(revive, scheduler.peer, exact_offers=True)
        self.suppress(scheduler)
        if offers := sorted((offer for _, it in received for offer in offers_in(it)), key=lambda it: it.hostname):
            if self.random.random() < 0.05:
                self.send(operators.conversion(self.random, self.random.choice(self.agents())))
            self.send(scheduler.accept(self.random, offers), scheduler)
        self.pair.take_back_offers(scheduler.api, scheduler.peer, scheduler.id)

    def suppress(self, scheduler: Scheduler) -> None:
        for master in self.pair.masters:
            master.send(scheduler.call("SUPPRESS"), scheduler.peer)

    def rest(self, scheduler: Scheduler) -> None:
        self.suppress(scheduler)
        self.pair.flush()
        self.pair.take_back_offers(scheduler.api, scheduler.peer, scheduler.id)
