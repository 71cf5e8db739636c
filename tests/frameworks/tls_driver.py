"""Registers as a v0 driver does with the TLS settings that Apache Mesos has by default, and prints what the master sends.

Usage: tls_driver.py MASTER_HOST:PORT CERT_FILE KEY_FILE CIPHERS
"""

import re
import socket
import ssl
import sys

PATIENCE = 60


def field(number: int, content: bytes) -> bytes:
    """A protobuf field of fewer than 128 bytes."""
    return bytes([number << 3 | 2, len(content)]) + content


def main(master: str, cert: str, key: str, ciphers: str) -> None:
    socket.setdefaulttimeout(PATIENCE)
    client, server = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    for context in client, server:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(ciphers)
        context.load_cert_chain(cert, key)

    listener = socket.create_server(("127.0.0.1", 0))
    host, port = master.split(":")
    outbound = client.wrap_socket(socket.create_connection((host, int(port))))
    body = field(1, field(1, b"root") + field(2, b"driver"))
    head = (
        "POST /master/mesos.internal.RegisterFrameworkMessage HTTP/1.1\r\n"
        f"Libprocess-From: scheduler-1@127.0.0.1:{listener.getsockname()[1]}\r\n"
        f"Transfer-Encoding: chunked\r\n\r\n{len(body):x}\r\n"
    )
    outbound.sendall(head.encode() + body + b"\r\n0\r\n\r\n")

    inbound = server.wrap_socket(listener.accept()[0], server_side=True)
    print(outbound.cipher()[0], inbound.cipher()[0])
    for line in inbound.makefile("rb"):
        if name := re.match(rb"POST /scheduler-1/mesos\.internal\.(\w+)", line):
            print(name[1].decode())
            if name[1] == b"ResourceOffersMessage":
                return


if __name__ == "__main__":
    main(*sys.argv[1:])
