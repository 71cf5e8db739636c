"""Sends requests to the ZooKeeper store, and prints their results with commas between them.

znode.py HOST:PORT IDENTITY_DIRECTORY|- KIND:PATH...

The kinds are create, get, delete, watch (recursively) and event, which waits for the next event and yields its path.
"""

import socket
import ssl
import struct
import sys

address, directory, *requests = sys.argv[1:]
host, port = address.split(":")
connection = socket.create_connection((host, int(port)), 60)
if directory != "-":
    context = ssl.create_default_context(cafile=f"{directory}/ca.pem")
    context.load_cert_chain(f"{directory}/cert.pem", f"{directory}/key.pem")
    connection = context.wrap_socket(connection, server_hostname=host)
stream = connection.makefile("rb")
events: list[str] = []


def text(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def frame() -> bytes:
    return stream.read(struct.unpack(">i", stream.read(4))[0])


def receive() -> int | None:
    """The code of a response. An event has none."""
    reply = frame()
    xid, _, code = struct.unpack_from(">iqi", reply)
    if xid != -1:
        return code
    events.append(reply[28:].decode())
    return None


def perform(kind: str, path: str) -> str:
    if kind == "event":
        while not events:
            receive()
        return events.pop(0)
    opened = struct.pack(">ii", 1, 31) + text(b"world") + text(b"anyone")
    opcode, rest = {
        "create": (1, text(b"") + opened + bytes(4)),
        "delete": (2, struct.pack(">i", -1)),
        "get": (4, bytes(1)),
        "watch": (106, struct.pack(">i", 1)),
    }[kind]
    connection.sendall(text(struct.pack(">ii", 1, opcode) + text(path.encode()) + rest))
    while (code := receive()) is None:
        pass
    return {0: "ok", -102: "denied"}.get(code, str(code))


connection.sendall(text(struct.pack(">iqiq", 0, 0, 30_000, 0) + text(bytes(16))))
frame()
print(",".join(perform(*request.split(":")) for request in requests))
