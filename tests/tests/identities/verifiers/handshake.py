"""Connects to HOST PORT once with each CA file, and prints the file's name with "ok" or the error."""

import socket
import ssl
import sys


def handshake(host: str, port: int, ca_file: str) -> None:
    context = ssl.create_default_context(cafile=ca_file)
    # The default since Python 3.13.
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection((host, port), timeout=30) as connection:
        context.wrap_socket(connection, server_hostname=host).close()


def main() -> None:
    host, port, *ca_files = sys.argv[1:]
    for ca_file in ca_files:
        try:
            handshake(host, int(port), ca_file)
        except OSError as error:
            print(ca_file, error)
        else:
            print(ca_file, "ok")


if __name__ == "__main__":
    main()
