"""A pytest plugin that runs kazoo's tests against servers that the Rust harness owns.

PORTS lists their client ports. The harness starts and stops them on request at CONTROL_PORT, and reads RESULTS.
"""

import os
import socket
import sys
import types

# Only kazoo's own way of starting servers needs these.
for name in ("OpenSSL", "jks"):
    sys.modules[name] = types.ModuleType(name)

from kazoo.testing import harness


class Server:
    def __init__(self, index, port):
        self.index = index
        self.client_port = port
        self.address = f"127.0.0.1:{port}"
        self.running = True

    def run(self):
        if not self.running:
            self._control("start")
            self.running = True

    def stop(self):
        if self.running:
            self._control("stop")
            self.running = False

    def _control(self, command):
        with socket.create_connection(("127.0.0.1", int(os.environ["CONTROL_PORT"]))) as connection:
            connection.sendall(f"{command} {self.index}\n".encode())
            assert connection.makefile().read() == "done"


class Servers(list):
    def start(self):
        for server in self:
            server.run()

    def terminate(self):
        """Keeps the servers between test classes: each test has a chroot of its own."""

    def get_logs(self):
        return []


SERVERS = Servers(Server(index, int(port)) for index, port in enumerate(os.environ["PORTS"].split(",")))
harness.get_global_cluster = lambda: SERVERS


def pytest_runtest_logreport(report):
    if report.when == "call" or not report.passed:
        module, test = report.nodeid.split("::", 1)
        module = os.path.basename(module).removesuffix(".py")
        reason = report.longreprtext.strip().rsplit("\n", 1)[-1]
        with open(os.environ["RESULTS"], "a") as results:
            print(report.outcome, f"kazoo.tests.{module}::{test}", reason, sep="\t", file=results)
