"""Sends each call to both masters, and compares the responses, the messages that follow, and the states.

Who gets an offer depends on timing and on chance. So between two steps, all frameworks are suppressed and hold none.
"""

import re
import time
from collections import Counter
from copy import deepcopy
from typing import Any

import agents
from compare import differences, explanation, tree
from master import Master, Response
from schema import Message, call, identifier, internal, name_of, walk
from sockets import Connection, Network, Parser

Received = list[tuple[str, Message]]
PAUSE_MAX = 0.2
CAUSES_OFFERS = re.compile("SUBSCRIBE|UPDATE_FRAMEWORK|(Rer|R)egisterFramework")


class Mismatch(Exception):
    """A difference that is not on the list."""


class Diverged(Exception):
    """A deliberate difference after which nothing can be compared."""


def offers_in(message: Message) -> list[Message]:
    name = name_of(message)
    return list(
        message.offers.offers if name == "OFFERS" else message.offers if name == "ResourceOffersMessage" else []
    )


class Pair:
    def __init__(self, network: Network, apache: Master, ours: Master, patience: float) -> None:
        self.network, self.apache, self.ours, self.patience = network, apache, ours, patience
        self.masters = [apache, ours]
        self.counts: Counter[str] = Counter()
        self.history: list[tuple[str, Message]] = []
        self.agent_ids: dict[str, str] = {}
        # Ours by Apache's.
        self.offer_ids: dict[str, str] = {}
        self.state: Message = None
        # Earlier calls whose effects may deliberately differ, and show only later.
        self.remarks: set[str] = set()
        self.trigger: Message = None
        self.declined: set[tuple[Master, str]] = set()
        self.pongs: list[tuple[Master, str]] = []

    def new_pid(self, actor: str, ip: str = "127.0.0.1") -> str:
        def parse(connection: Connection) -> Parser:
            while True:
                path, headers = yield from connection.head()
                master = self.ours if headers["libprocess-from"].endswith(f":{self.ours.port}") else self.apache
                master.receive(pid, path.split("/")[2], (yield from connection.body(headers)))
                if path.endswith("PingSlaveMessage"):
                    self.pongs.append((master, pid))

        pid = f"{actor}@{ip}:{self.network.listen(ip, parse)}"
        return pid

    def add_agent(self) -> None:
        pid = self.new_pid("slave(1)", f"127.0.1.{len(self.agent_ids) + 1}")
        for master in self.masters:
            master.send(agents.registration(len(self.agent_ids)), pid)
        self.network.wait(lambda: self.apache.received and self.ours.received)
        self.agent_ids[pid] = self.settle("RegisterSlaveMessage")[0][1].slave_id.value

    def add_trigger(self) -> None:
        """Subscribes a framework without roles. Its REVIVE takes the place of Apache's periodic allocation."""
        info = {"user": "nobody", "name": "trigger", "capabilities": [{"type": "MULTI_ROLE"}]}
        [(_, event)] = self.send(call("v1.scheduler", "SUBSCRIBE", {"framework_info": info}), "trigger")
        self.trigger = call("v1.scheduler", "REVIVE", framework_id=event.subscribed.framework_id)

    def send(
        self, message: Message, peer: str = "", as_json: bool = False, note: str = "", *, exact_offers: bool = False
    ) -> Received:
        """Returns what Apache's master has sent as a result."""
        form = f"{message.DESCRIPTOR.file.package}{' as JSON' * as_json}"
        if note and any(it.DESCRIPTOR.name == "Scalar" and not it.value for _, it in walk(message)):
            note += " (with an amount of zero)"
        title = f"{name_of(message)} {form} from {peer or 'an operator'}: {note}{''.join(sorted(self.remarks))}"
        self.history.append((title, message))
        if "machine_ids" in note:
            self.remarks.add(" (after a varied machine id)")
        self.apache.skip_log()
        own = deepcopy(message)
        if self.offer_ids:
            for offer_id in (
                it for _, it in walk(own) if it.DESCRIPTOR.name == "OfferID" and it.value in self.offer_ids
            ):
                offer_id.value = self.offer_ids[offer_id.value]
        # Ours comes first, so that it also gets the calls that abort Apache's.
        ours, apache = self.ours.send(own, peer, as_json), self.apache.send(message, peer, as_json)
        self.flush()
        if apache.status != ours.status:
            found = [f"status: {apache.status} {apache.body[:2000]!r} != {ours.status} {ours.body[:2000]!r}"]
        else:
            found = list(differences(content(self.apache, apache), content(self.ours, ours), "response"))
        self.judge(title, found, is_final=True)
        return self.settle(title, exact_offers)

    def judge(self, title: str, found: list[str], is_final: bool, is_settled: bool = False) -> bool:
        explained = {it: explanation(title, it) for it in found}
        for deliberate in explained.values():
            if deliberate and deliberate.diverges and (is_final or is_settled):
                raise Diverged(deliberate.reason)
        unexplained = [line[:1000] for line, deliberate in explained.items() if not deliberate or deliberate.diverges]
        if unexplained and is_final:
            raise Mismatch("\n".join(unexplained))
        return not unexplained

    def flush(self) -> None:
        """Apache's master responds before it acts. This call queues behind its work and its allocator's."""
        for _ in range(2):
            self.apache.read("GET_MAINTENANCE_STATUS")

    def settle(self, title: str, exact_offers: bool = False) -> Received:
        """Waits until both masters agree, and then lets the agents react."""
        deadline, pause = time.monotonic() + self.patience, 0.001
        if self.trigger and CAUSES_OFFERS.match(title):
            self.apache.send(self.trigger, "trigger")
            self.flush()
        while True:
            while self.pongs:
                master, pid = self.pongs.pop()
                master.send(internal("PongSlave"), pid)
            self.state, state = (without_former_tasks(it.read("GET_STATE")) for it in self.masters)
            self.network.poll(0)
            for master in self.masters:
                master.received = [
                    it
                    for it in master.received
                    if not any((master, offer.id.value) in self.declined for offer in offers_in(it[1]))
                ]
            found = list(differences(self.observed(self.apache, exact_offers), self.observed(self.ours, exact_offers)))
            found += differences(tree(self.state), tree(state), "state")
            if found and pause == PAUSE_MAX:
                # Without an id, a rejected operation shows only there.
                title += self.apache.dropped_operations()
            if self.judge(title, found, time.monotonic() > deadline, is_settled=pause == PAUSE_MAX):
                break
            self.network.poll(pause)
            pause = min(2 * pause, PAUSE_MAX)
        apache, ours = self.apache.received, self.ours.received
        self.apache.received, self.ours.received = [], []
        self.counts.update(f"received {name_of(it)}" for _, it in apache)
        if any(
            name_of(it) == "ApplyOperationMessage"
            and it.framework_id.value
            and name_of(it.operation_info) == "SHRINK_VOLUME"
            for _, it in apache
        ):
            self.remarks.add(" (after a framework's SHRINK_VOLUME)")
        own_ids = {it.agent_id.value: it.id.value for _, message in ours for it in offers_in(message)}
        self.offer_ids.update(
            (it.id.value, own_ids[it.agent_id.value])
            for _, message in apache
            for it in offers_in(message)
            if it.agent_id.value in own_ids
        )
        if self.react(self.apache, apache) + self.react(self.ours, ours):
            self.flush()
            return apache + self.settle(f"{title} (confirmed by the agent)")
        return apache

    def observed(self, master: Master, exact_offers: bool) -> dict[str, Any]:
        """The messages of each kind, by recipient and subject."""
        seen: dict[str, Any] = {f"stream of {peer}": "open" for peer, (it, _) in master.streams.items() if it.is_open}
        for peer, message in master.received:
            for offer in (offers := offers_in(message)):
                # Without `exact_offers`, the master is free to choose one of the framework's roles.
                seen[f"{peer} offer of {offer.hostname}"] = tree(offer) if exact_offers else "any"
            if name_of(message) == "KillTaskMessage" and agents.KILLED.get(
                (message.framework_id.value, message.task_id.value)
            ):
                seen[f"{peer} kill of an ended task"] = "any"
            elif not offers:
                seen.setdefault(f"{peer} {name_of(message)}", []).append(tree(message))
        for messages in (it for it in seen.values() if isinstance(it, list)):
            messages.sort(key=subject)
        return seen

    def react(self, master: Master, received: Received) -> int:
        reactions = [
            (pid, it)
            for pid, message in received
            if pid in self.agent_ids
            for it in agents.reactions(pid, self.agent_ids[pid], message, len(self.history))
        ]
        for pid, reaction in reactions:
            master.send(reaction, pid)
        return len(reactions)

    def take_back_offers(self, api: str, peer: str, framework_id: str) -> None:
        """Of a framework that is suppressed. Those that it gets meanwhile depend on timing."""
        for master in self.masters:

            def is_done(master: Master = master) -> bool:
                frameworks = master.read("GET_FRAMEWORKS").frameworks
                ids = [
                    offer.id for it in frameworks if it.framework_info.id.value == framework_id for offer in it.offers
                ]
                self.declined.update((master, it.value) for it in ids)
                if ids:
                    master.send(
                        call(
                            api,
                            "DECLINE",
                            {"offer_ids": ids, "filters": {"refuse_seconds": 0}},
                            framework_id=identifier(framework_id),
                        ),
                        peer,
                    )
                return not ids

            if not is_done():
                self.network.wait(is_done)
        self.offer_ids.clear()


def without_former_tasks(state: Message) -> Message:
    """Apache's master omits the tasks of completed frameworks in protobuf. The list has that for GET_TASKS."""
    former, tasks = (
        {it.framework_info.id.value for it in state.get_frameworks.completed_frameworks},
        state.get_tasks.completed_tasks,
    )
    for index in reversed(range(len(tasks))):
        if tasks[index].framework_id.value in former:
            del tasks[index]
    return state


def subject(message: dict[str, Any]) -> str:
    """The order is compared only among the messages about one task or operation."""
    status = (message.get("update") or message.get("update_operation_status") or {}).get("status", message)
    return repr([status.get(name) for name in ("task_id", "operation_id", "framework_id")])


def content(master: Master, response: Response) -> object:
    is_message = response.status == 200 and response.body
    return tree(master.decode("mesos.v1.master.Response", response.body)) if is_message else {"text": response.body}
