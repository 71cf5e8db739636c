"""Holds a session of the ZooKeeper store with the certificate that it has read at its start.

store_client.py HOST IDENTITY_DIRECTORY
"""

import socket
import ssl
import struct
import sys
import time

host, directory = sys.argv[1:]
context = ssl.create_default_context(cafile=f"{directory}/ca.pem")
context.load_cert_chain(f"{directory}/cert.pem", f"{directory}/key.pem")
connection = context.wrap_socket(socket.create_connection((host, 2281)), server_hostname=host)
request = struct.pack(">iqiqi16x", 0, 0, 30_000, 0, 16)
while True:
    connection.sendall(struct.pack(">i", len(request)) + request)
    if not connection.recv(4096):
        sys.exit("the connection was closed")
    print("connected", flush=True)
    request = struct.pack(">ii", -2, 11)  # A ping.
    time.sleep(1)
