"""A v1 scheduler that prints its events as lines. It ends with its stream.

scheduler.py MASTER IDENTITY_DIRECTORY FRAMEWORK_INFO

It launches a task for each file NAME.task in the identity's directory, which holds JSON fields of a TaskInfo.
"""

import base64
import http.client
import json
import ssl
import sys
from pathlib import Path
from typing import Any

MASTER, DIRECTORY, INFO = sys.argv[1], Path(sys.argv[2]), json.loads(sys.argv[3])
PRINCIPAL = (DIRECTORY / "credential").read_text().split()[0]
LOGIN = base64.b64encode(f"{PRINCIPAL}:".encode() + (DIRECTORY / "password").read_bytes()).decode()
HEADERS = {"Content-Type": "application/json", "Authorization": f"Basic {LOGIN}"}
RESOURCES = [
    {"name": name, "type": "SCALAR", "scalar": {"value": value}} for name, value in [("cpus", 0.1), ("mem", 32)]
]


def post(kind: str, content: dict[str, Any]) -> http.client.HTTPResponse:
    connection = http.client.HTTPSConnection(MASTER, context=ssl.create_default_context(cafile=DIRECTORY / "ca.pem"))
    call = {"type": kind, kind.lower(): content, **({"framework_id": INFO["id"]} if "id" in INFO else {})}
    connection.request("POST", "/api/v1/scheduler", json.dumps(call), HEADERS)
    response = connection.getresponse()
    if response.status >= 300:
        sys.exit(f"{kind}: {response.status} {response.read()!r}")
    return response


def accept(offer: dict[str, Any]) -> None:
    tasks = []
    for file in DIRECTORY.glob("*.task"):
        task = {"name": file.stem, "task_id": {"value": file.stem}, "agent_id": offer["agent_id"]}
        tasks.append({**task, "resources": RESOURCES, **json.loads(file.read_text())})
        file.unlink()
    operations = [{"type": "LAUNCH", "launch": {"task_infos": tasks}}]
    post("ACCEPT", {"offer_ids": [offer["id"]], "operations": operations, "filters": {"refuse_seconds": 0.5}})


def handle(event: dict[str, Any]) -> None:
    if event["type"] == "SUBSCRIBED":
        INFO["id"] = event["subscribed"]["framework_id"]
        # As Marathon does at every start.
        post("UPDATE_FRAMEWORK", {"framework_info": INFO})
        print("subscribed", INFO["id"]["value"], flush=True)
    elif event["type"] == "OFFERS":
        for offer in event["offers"]["offers"]:
            accept(offer)
    elif event["type"] == "UPDATE":
        status = event["update"]["status"]
        print(status["task_id"]["value"], status["state"], status.get("message", ""), flush=True)
        if "uuid" in status:
            post("ACKNOWLEDGE", {name: status[name] for name in ("agent_id", "task_id", "uuid")})
    elif event["type"] == "ERROR":
        sys.exit(event["error"]["message"])


INFO.update(principal=PRINCIPAL, failover_timeout=600, checkpoint=True)
stream = post("SUBSCRIBE", {"framework_info": INFO})
HEADERS["Mesos-Stream-Id"] = stream.getheader("Mesos-Stream-Id", "")
while length := stream.readline():
    handle(json.loads(stream.read(int(length))))
