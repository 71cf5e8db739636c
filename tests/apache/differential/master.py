"""One of the two masters, and what the test's peers have received from it."""

import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from google.protobuf import json_format
from schema import Message, call, kind, name_of
from sockets import Connection, Headers, Network, Parser

PROTOBUF = "application/x-protobuf"
# Replaces the UUID in the ids that a master gives. Both have one length, so this works on encoded messages.
PREFIX = "00000000-0000-0000-0000-000000000000"
# In mesoraft's ids, the other groups of that UUID differ from one id to the next.
SHARED_CHARACTERS = 13
OTHER_GROUPS = rb"(?:-[0-9a-f]{4}){2}-[0-9a-f]{12}"
# Their timing differs between any two runs.
PERIODIC = re.compile("HEARTBEAT|PingSlave|INVERSE_OFFER|InverseOffer")


@dataclass
class Response:
    status: int
    headers: Headers
    body: bytes


class Master:
    def __init__(self, network: Network, command: list[str], port: int, folder: Path) -> None:
        self.network, self.port, self.log = network, port, folder.with_suffix(".log")
        flags = ["--ip=127.0.0.1", "--hostname=127.0.0.1", f"--port={port}", f"--work_dir={folder}"]
        # The state is read after each call.
        flags.append("--max_completed_frameworks=2")
        with self.log.open("w") as log:
            self.process = subprocess.Popen([*command, *flags], stdout=log, stderr=log)
        self.unread_log = self.log.open(errors="replace")
        self.id = PREFIX.encode()
        # The ids of agents and frameworks, by their form with PREFIX.
        self.given: dict[bytes, bytes] = {}
        self.responses: list[Response] = []
        # By the name of the peer.
        self.received: list[tuple[str, Message]] = []
        self.streams: dict[str, tuple[Connection, str]] = {}

    def connect(self) -> bool:
        try:
            self.connection = self.network.connect(self.port, self.parse_responses)
        except ConnectionRefusedError:
            return False
        if self.send(call("v1.master", "GET_AGENTS")).status != 200:
            self.connection.close()
            return False
        return True

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def skip_log(self) -> None:
        self.unread_log.seek(0, os.SEEK_END)

    def dropped_operations(self) -> str:
        return "".join(re.findall(r" Dropping \w+ operation .*", self.unread_log.read()))

    def decode(self, name: str, data: bytes) -> Message:
        uuid = self.id[:SHARED_CHARACTERS] + OTHER_GROUPS
        # A field begins with its length.
        for field in re.finditer(rb"([\x27-\x29])" + uuid + rb"-[S\d]", data):
            given = data[field.end(1) :][: ord(field[1])]
            self.given[PREFIX.encode() + given[len(PREFIX) :]] = given
        return kind(name).FromString(re.sub(uuid, PREFIX.encode(), data))

    def own_ids(self, data: bytes) -> bytes:
        # S10 before S1.
        for common in sorted(self.given, key=len, reverse=True):
            data = data.replace(common, self.given[common])
        return data.replace(PREFIX.encode(), self.id)

    def receive(self, peer: str, name: str, data: bytes) -> None:
        if name.endswith("SlaveRegisteredMessage"):
            self.id = kind(name).FromString(data).slave_id.value[: len(PREFIX)].encode()
        message = self.decode(name, data)
        if not PERIODIC.search(name_of(message)):
            self.received.append((peer, message))

    def parse_responses(self, connection: Connection) -> Parser:
        while True:
            status, headers = yield from connection.head()
            self.responses.append(Response(int(status), headers, (yield from connection.body(headers))))

    def parse_events(self, connection: Connection, peer: str) -> Parser:
        status, headers = yield from connection.head()
        if status != "200":
            self.responses.append(Response(int(status), headers, (yield from connection.body(headers))))
            return
        self.responses.append(Response(200, headers, b""))
        self.streams[peer], records = (connection, headers["mesos-stream-id"]), b""
        while chunk := (yield from connection.chunk()):
            records += chunk
            while b"\n" in records:
                length, rest = records.split(b"\n", 1)
                if len(rest) < int(length):
                    break
                self.receive(peer, "mesos.v1.scheduler.Event", rest[: int(length)])
                records = rest[int(length) :]

    def send(self, message: Message, peer: str = "", as_json: bool = False) -> Response:
        """`peer` is a pid, or any name for a scheduler that speaks HTTP."""
        name, connection = message.DESCRIPTOR.full_name, self.connection
        headers = {"Content-Type": "application/json" if as_json else PROTOBUF, "Accept": PROTOBUF}
        if name == "mesos.v1.master.Call":
            path = "/api/v1"
        elif name == "mesos.v1.scheduler.Call":
            path = "/api/v1/scheduler"
            if name_of(message) == "SUBSCRIBE":
                connection = self.network.connect(self.port, lambda it: self.parse_events(it, peer))
            elif peer in self.streams:
                headers["Mesos-Stream-Id"] = self.streams[peer][1]
        else:
            path, headers, as_json = f"/master/{name}", {"Libprocess-From": peer}, False
        if as_json:
            body = json_format.MessageToJson(message, preserving_proto_field_name=True, indent=None).encode()
        else:
            body = message.SerializePartialToString()
        connection.post(path, headers, self.own_ids(body))
        self.network.wait(lambda: self.responses or not connection.is_open)
        if not self.responses:
            raise ConnectionError("the master has closed the connection")
        return self.responses.pop()

    def read(self, name: str) -> Message:
        response = self.send(call("v1.master", name))
        if response.status != 200:
            raise ConnectionError(f"{name}: {response}")
        return getattr(self.decode("mesos.v1.master.Response", response.body), name.lower())
