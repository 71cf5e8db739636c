#!/usr/bin/python3 -S
"""Stands in for `systemctl` and `systemd-run`, with the packaged units.

It honors their user, directories, settings file, readiness and restart policy, but not their sandbox.
"""

import contextlib
import fcntl
import os
import pwd
import select
import signal
import socket
import sys
import time

ENABLED = "/etc/systemd/system/{}.enabled"
POLL_SECONDS = 0.05


def assignments(path):
    with open(path) as file:
        pairs = [line.strip().split("=", 1) for line in file if "=" in line and not line.startswith("#")]
    return {name: value[1:-1] if value.startswith(("'", '"')) else value for name, value in pairs}


def environment(settings_file):
    return {"PATH": os.environ["PATH"], **assignments(settings_file)}


class Unit:
    def __init__(self, name):
        self.name = name.removesuffix(".service")
        self.options = assignments(f"/run/systemd/system/{self.name}.service")
        self.state = f"/run/units/{self.name}"

    def read(self, key):
        with open(f"{self.state}.{key}") as file:
            return int(file.read())

    def write(self, key, number):
        with open(f"{self.state}.new", "w") as file:
            file.write(str(number))
        os.rename(f"{self.state}.new", f"{self.state}.{key}")

    def lock(self, mode):
        """The supervisor holds an exclusive lock for as long as the unit is active."""
        descriptor = os.open(self.state, os.O_CREAT)
        try:
            fcntl.flock(descriptor, mode)
        except BlockingIOError:
            os.close(descriptor)
            return None
        return descriptor

    def is_active(self):
        descriptor = self.lock(fcntl.LOCK_SH | fcntl.LOCK_NB)
        if descriptor is not None:
            os.close(descriptor)
        return descriptor is None

    def start(self):
        if self.is_active():
            return
        lock, (reader, writer) = self.lock(fcntl.LOCK_EX), os.pipe()
        if os.fork() == 0:
            try:
                self.supervise(writer)
            finally:
                os._exit(0)
        os.close(lock)
        os.close(writer)
        if os.read(reader, 1) != b"1":
            sys.exit(f"Job for {self.name}.service failed")

    def stop(self):
        if self.is_active():
            os.kill(self.read("supervisor"), signal.SIGTERM)
            os.close(self.lock(fcntl.LOCK_SH))

    def spawn(self):
        user = pwd.getpwnam(self.options.get("User", "root"))
        for key, parent in [("StateDirectory", "/var/lib"), ("LogsDirectory", "/var/log")]:
            if key in self.options:
                os.makedirs(f"{parent}/{self.options[key]}", exist_ok=True)
                os.chown(f"{parent}/{self.options[key]}", user.pw_uid, user.pw_gid)
        variables = {**environment(self.options["EnvironmentFile"]), "NOTIFY_SOCKET": f"@{self.name}"}
        words = self.options["ExecStart"].replace("$OPTIONS", variables.get("OPTIONS", "")).split()
        pid = os.fork()
        if pid == 0:
            os.setgroups([])
            os.setgid(user.pw_gid)
            os.setuid(user.pw_uid)
            os.execvpe("mesoraft", words, variables)
        self.write("main", pid)
        return pid

    def supervise(self, job):
        """Tells `job` whether the first start has succeeded."""
        os.setsid()
        os.chdir("/")
        journal = os.open("/run/journal", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        for source, target in [(os.open("/dev/null", os.O_RDONLY), 0), (journal, 1), (journal, 2)]:
            os.dup2(source, target)
        stops = []
        signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
        self.write("supervisor", os.getpid())
        notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        notifications.bind(f"\0{self.name}")

        def report(outcome):
            # Only the first report has a reader.
            with contextlib.suppress(BrokenPipeError):
                os.write(job, outcome)

        while not stops:
            pid, is_stopping = self.spawn(), False
            while not (ended := os.waitpid(pid, os.WNOHANG))[0]:
                if select.select([notifications], [], [], POLL_SECONDS)[0] and b"READY=1" in notifications.recv(99):
                    report(b"1")
                if stops and not is_stopping:
                    is_stopping = True
                    os.kill(pid, signal.SIGTERM)
            code = os.waitstatus_to_exitcode(ended[1])
            self.write("status", code)
            print(f"{self.name} exited with {code}", flush=True)
            report(b"0")
            if str(code) == self.options["RestartPreventExitStatus"]:
                return
            if code == 0 and self.options["Restart"] != "always":
                return
            restart_at = time.monotonic() + int(self.options["RestartSec"])
            while not stops and time.monotonic() < restart_at:
                time.sleep(POLL_SECONDS)


def control(verb, unit, flags):
    marker = ENABLED.format(unit.name)
    if verb == "enable":
        os.close(os.open(marker, os.O_CREAT))
    if verb == "disable" and os.path.exists(marker):
        os.remove(marker)
    match verb, flags:
        case ("start", []) | ("enable", ["--now"]):
            unit.start()
        case ("stop", []) | ("disable", ["--now"]):
            unit.stop()
        case "restart", []:
            unit.stop()
            unit.start()
        case "reload", []:
            os.kill(unit.read("main"), signal.SIGHUP)
        case "kill", [flag] if flag.startswith("--signal="):
            os.kill(unit.read("main"), signal.Signals["SIG" + flag.removeprefix("--signal=")])
        case "show", ["--value", "--property=ActiveState"]:
            print("active" if unit.is_active() else "inactive")
        case "show", ["--value", "--property=ExecMainStatus"]:
            print(unit.read("status"))
        case "show", [flag]:
            for name in flag.removeprefix("--property=").split(","):
                print(f"{name}={unit.options.get(name, '')}")
        case "cat" | "enable" | "disable" | "reset-failed", []:
            pass
        case _:
            sys.exit(f"no stand-in for: {sys.argv}")


def main():
    match os.path.basename(sys.argv[0]), sys.argv[1:]:
        case "systemd-run", ["--pipe", "-p", option, *command]:
            os.execvpe(command[0], command, environment(option.removeprefix("EnvironmentFile=")))
        case "systemctl", ["daemon-reload"]:
            pass
        case "systemctl", ["default"]:
            for name in ["mesoraft-master", "mesoraft-agent"]:
                if os.path.exists(ENABLED.format(name)):
                    Unit(name).start()
        case "systemctl", [verb, *words] if names := [word for word in words if not word.startswith("-")]:
            for name in names:
                control(verb, Unit(name), [word for word in words if word.startswith("-")])
        case _:
            sys.exit(f"no stand-in for: {sys.argv}")


main()
