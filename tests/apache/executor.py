#!/usr/bin/env python3
"""An executor whose tasks run until they are killed. It appends its pid to the file in its argument, if it has one.

Like Apache's own executors, it uses TLS if it was started with LIBPROCESS_SSL_ENABLED, and outlasts a restart of its
agent only if that still accepts its protocol.
"""

import base64
import http.client
import json
import os
import ssl
import sys
import time
import uuid
from typing import Any

IDS = {name: {"value": os.environ[f"MESOS_{name.upper()}"]} for name in ("framework_id", "executor_id")}
RECOVERY_SECONDS = 300


def post(kind: str, content: dict[str, Any]) -> http.client.HTTPResponse:
    agent, headers = os.environ["MESOS_AGENT_ENDPOINT"], {"Content-Type": "application/json"}
    connection = http.client.HTTPConnection(agent)
    if os.environ.get("LIBPROCESS_SSL_ENABLED") in ("true", "1"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.set_ciphers("AES128-SHA")
        connection = http.client.HTTPSConnection(agent, context=context)
    if token := os.environ.get("MESOS_EXECUTOR_AUTHENTICATION_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    connection.request("POST", "/api/v1/executor", json.dumps({"type": kind, **IDS, kind.lower(): content}), headers)
    response = connection.getresponse()
    if response.status >= 300:
        raise http.client.HTTPException(f"{kind}: {response.status} {response.read()!r}")
    return response


def update(task_id: dict[str, str], state: str) -> None:
    unique = base64.b64encode(uuid.uuid4().bytes).decode()
    post("UPDATE", {"status": {"task_id": task_id, "state": state, "source": "SOURCE_EXECUTOR", "uuid": unique}})


def handle(event: dict[str, Any]) -> None:
    if event["type"] == "LAUNCH":
        update(event["launch"]["task"]["task_id"], "TASK_RUNNING")
    elif event["type"] == "KILL":
        update(event["kill"]["task_id"], "TASK_KILLED")
    elif event["type"] == "SHUTDOWN":
        sys.exit(0)


def main() -> None:
    for path in sys.argv[1:]:
        with open(path, "a") as file:
            print(os.getpid(), file=file)
    heard_at = time.monotonic()
    while time.monotonic() < heard_at + RECOVERY_SECONDS:
        try:
            stream = post("SUBSCRIBE", {})
            try:
                while length := stream.readline():
                    handle(json.loads(stream.read(int(length))))
            finally:
                heard_at = time.monotonic()
        except (OSError, http.client.HTTPException) as error:
            print(error, file=sys.stderr, flush=True)
        time.sleep(0.2)
    sys.exit("the agent has not returned")


if __name__ == "__main__":
    main()
