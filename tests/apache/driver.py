#!/usr/bin/env -S python3 -B
"""A scheduler on the unmodified v0 driver of libmesos. It takes the LIBPROCESS_* variables. See README.md.

driver.py MASTER DIRECTORY FRAMEWORK_INFO [CREDENTIAL_FILE]

FRAMEWORK_INFO is JSON. The driver keeps its framework id in DIRECTORY/id, and launches a task for each file
DIRECTORY/NAME.task, which holds JSON fields of a TaskInfo and is then renamed. A field `hostname` selects the agent.
It prints each event as a line, such as `registered ID` or `update NAME TASK_RUNNING`.
"""

import json
import os
import sys
from collections.abc import Callable
from ctypes import CFUNCTYPE, c_int, c_void_p, cast, string_at
from pathlib import Path
from typing import Any

from mesos import STRING, allocate, call, new, string, word

DRIVER = "_ZN5mesos20MesosSchedulerDriver"
RESOURCES = [
    {"name": name, "type": "SCALAR", "scalar": {"value": value}} for name, value in [("cpus", 0.1), ("mem", 32)]
]
# The sizes of Offer and TaskInfo in this build.
OFFER_BYTES, TASK_BYTES = 160, 224
# JsonPrintOptions, of which the fourth byte keeps the names of the fields.
PRINT_OPTIONS = allocate(1 << 24)


def text_of(address: int) -> str:
    return string_at(word(address), word(address + 8)).decode()


def message(kind: str, fields: dict[str, Any]) -> int:
    address = new(f"_ZN5mesos{len(kind)}{kind}C1Ev")
    symbol = f"_ZN6google8protobuf4util19JsonStringToMessageERK{STRING}PNS0_7MessageERKNS1_16JsonParseOptionsE"
    status = new(symbol, string(json.dumps(fields)), address, allocate())
    if c_int.from_address(status).value:
        sys.exit(f"invalid {kind}: {text_of(status + 8)}")
    return address


def fields_of(address: int) -> dict[str, Any]:
    symbol = f"_ZN6google8protobuf4util19MessageToJsonStringERKNS0_7MessageEP{STRING}RKNS1_16JsonPrintOptionsE"
    output = new(f"_Z{STRING[:-1]}C1Ev")
    new(symbol, address, output, PRINT_OPTIONS)
    return json.loads(text_of(output))


def report(*words: str) -> None:
    print(*words, flush=True)


class Scheduler:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        callbacks: list[Callable[..., None]] = [
            *[lambda *_: None] * 2,  # The destructors.
            self.registered,
            lambda *_: report("reregistered"),
            lambda *_: report("disconnected"),
            self.offers,
            lambda *_: None,  # offerRescinded
            self.update,
            lambda *_: None,  # frameworkMessage
            lambda _driver, agent, *_: report("lost", fields_of(agent)["value"]),
            lambda *_: None,  # executorLost
            lambda _driver, text, *_: report("error", text_of(text)),
        ]
        signature = CFUNCTYPE(None, c_void_p, c_void_p, c_void_p)
        self.functions = [signature(lambda _this, *rest, it=it: it(*rest)) for it in callbacks]
        self.address = allocate(allocate(*[cast(it, c_void_p).value or 0 for it in self.functions]))

    def registered(self, _driver: int, framework_id: int) -> None:
        value = fields_of(framework_id)["value"]
        (self.directory / "id").write_text(value)
        report("registered", value)

    def update(self, _driver: int, status: int) -> None:
        fields = fields_of(status)
        report("update", fields["task_id"]["value"], fields["state"], fields.get("message", ""))

    def offers(self, driver: int, vector: int) -> None:
        for address in range(word(vector), word(vector + 8), OFFER_BYTES):
            offer = fields_of(address)
            task = self.take_task(offer)
            tasks = allocate(task, task + TASK_BYTES, task + TASK_BYTES) if task else allocate()
            symbol = f"{DRIVER}11launchTasksERKNS_7OfferIDERKSt6vectorINS_8TaskInfoESaIS5_EERKNS_7FiltersE"
            call(symbol, driver, message("OfferID", offer["id"]), tasks, message("Filters", {"refuse_seconds": 1}))

    def take_task(self, offer: dict[str, Any]) -> int:
        for file in sorted(self.directory.glob("*.task")):
            fields = json.loads(file.read_text() or '{"hostname": null}')
            if fields.pop("hostname", offer["hostname"]) == offer["hostname"]:
                file.rename(file.with_suffix(".launched"))
                task = {"name": file.stem, "task_id": {"value": file.stem}, "slave_id": offer["slave_id"]}
                return message("TaskInfo", {**task, "resources": RESOURCES, **fields})
        return 0


def main(master: str, directory: str, framework_info: str, credential_file: str | None = None) -> int:
    scheduler, info, id_file = Scheduler(Path(directory)), json.loads(framework_info), Path(directory, "id")
    id_file.parent.mkdir(exist_ok=True)
    if id_file.exists():
        info["id"] = {"value": id_file.read_text()}
    symbol, credential = f"{DRIVER}C1EPNS_9SchedulerERKNS_13FrameworkInfoERK{STRING}", []
    if credential_file:
        principal, secret = Path(credential_file).read_text().split()
        info.setdefault("principal", principal)
        symbol += "RKNS_10CredentialE"
        credential = [message("Credential", {"principal": principal, "secret": secret})]
    driver = new(symbol, scheduler.address, message("FrameworkInfo", info), string(master), *credential)
    return call(f"{DRIVER}3runEv", driver) & 255


if __name__ == "__main__":
    os._exit(main(*sys.argv[1:]))
