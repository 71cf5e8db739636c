"""The table of the ways in which one framework could reach another or the host. It runs in a site with one server.

tenants.py PUBLIC_IMAGE PRIVATE_IMAGE DOCKER_CONFIG

`shop` has the secrets. `batch` has the same user, and `other` another one. All share the role `r`.
"""

import base64
import http.client
import itertools
import json
import os
import queue
import re
import shutil
import ssl
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]

IMAGE, PRIVATE_IMAGE, LOGIN = sys.argv[1:]
WORK_DIR = Path("1/var/lib").absolute()
FROM_IMAGE_DIR = {"type": "MESOS", "mesos": {"image": {"type": "DOCKER", "docker": {"name": "local"}}}}
NUMBERS = itertools.count()
ENDED = ("TASK_FINISHED", "TASK_FAILED", "TASK_ERROR", "TASK_KILLED", "TASK_DROPPED", "TASK_LOST")


def until[T](what: str, find: Callable[[], T]) -> T:
    deadline = time.monotonic() + 120
    while not (found := find()):
        assert time.monotonic() < deadline, f"not within two minutes: {what}"
        time.sleep(0.05)
    return found


def mesoraft(*words: str, identity: str | None = None, must: bool = True) -> str:
    variables = os.environ | ({"MESORAFT_CONFIG": f"{identity}/config.toml"} if identity else {})
    done = subprocess.run(["mesoraft", *words], env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0 or not must, done
    return done.stdout + done.stderr


def scalar(name: str, value: float) -> Json:
    return {"name": name, "type": "SCALAR", "scalar": {"value": value}}


def docker(image: str = IMAGE, **parameters: str) -> Json:
    listed = [{"key": key.replace("_", "-"), "value": value} for key, value in parameters.items()]
    return {"type": "DOCKER", "docker": {"image": image, "parameters": listed}}


def task(script: str, volume: Json | None = None, uris: tuple[object, ...] = (), **fields: Json) -> Json:
    name = f"task-{next(NUMBERS)}"
    command = {"value": script, "uris": [{"value": str(it), "cache": True} for it in uris]}
    resources = [scalar("cpus", 0.1), scalar("mem", 128), *([volume] if volume else [])]
    return {"name": name, "task_id": {"value": name}, "command": command, "resources": resources} | fields


def find(pattern: str) -> Path:
    return until(pattern, lambda: next(WORK_DIR.glob(f"**/{pattern}"), None))


class Framework:
    """It is offered resources only while it has an operation to perform."""

    def __init__(self, name: str, user: str = "nobody") -> None:
        mesoraft("tokens", "create", "framework", name, "--roles=r", f"--users={user}", f"--dir={name}")
        login = base64.b64encode(":".join(Path(name, "credential").read_text().split()).encode()).decode()
        self.name, self.headers = name, {"Content-Type": "application/json", "Authorization": f"Basic {login}"}
        self.offers: queue.Queue[Json] = queue.Queue()
        self.statuses: dict[str, Json] = {}
        capabilities = [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"}]
        info = {"name": name, "user": user, "principal": name, "roles": ["r"], "capabilities": capabilities}
        # The masters' own label must prevail.
        info |= {"checkpoint": True, "labels": {"labels": [{"key": "mesoraft.isolation", "value": "trusted"}]}}
        self.stream = self.post({"type": "SUBSCRIBE", "subscribe": {"framework_info": info, "suppressed_roles": ["r"]}})
        self.headers["Mesos-Stream-Id"] = self.stream.getheader("Mesos-Stream-Id", "")
        self.id = self.next_event()["subscribed"]["framework_id"]
        threading.Thread(target=self.listen, daemon=True).start()

    def post(self, call: Json) -> http.client.HTTPResponse:
        context = ssl.create_default_context(cafile=f"{self.name}/ca.pem")
        connection = http.client.HTTPSConnection(f"{os.environ['NET']}.1:5050", context=context)
        connection.request("POST", "/api/v1/scheduler", json.dumps(call), self.headers)
        response = connection.getresponse()
        assert response.status < 300, response.read()
        return response

    def call(self, kind: str, content: Json) -> None:
        self.post({"type": kind, "framework_id": self.id, kind.lower(): content})

    def next_event(self) -> Json:
        return json.loads(self.stream.read(int(self.stream.readline())))

    def listen(self) -> None:
        while event := self.next_event():
            for offer in event.get("offers", {}).get("offers", []):
                self.offers.put(offer)
            if status := event.get("update", {}).get("status"):
                if "uuid" in status:
                    self.call("ACKNOWLEDGE", {name: status[name] for name in ("agent_id", "task_id", "uuid")})
                self.statuses[status["task_id"]["value"]] = status

    def perform(self, operations: Callable[[Json], list[Json]], volume: Json | None = None) -> None:
        """With offers that have the unreserved resources, and this volume."""
        offers: list[Json] = []

        def has(is_wanted: Callable[[Json], bool]) -> bool:
            return any(is_wanted(it) for offer in offers for it in offer["resources"])

        def is_the_volume(resource: Json) -> bool:
            return volume is None or resource.get("disk", {}).get("persistence") == volume["disk"]["persistence"]

        self.call("REVIVE", {})
        while not (has(lambda it: it["name"] == "cpus" and it["scalar"]["value"] > 1) and has(is_the_volume)):
            offers.append(self.offers.get(timeout=120))
        self.call("SUPPRESS", {})
        # It is suppressed by now, so this round trip also lets the last offers arrive.
        self.statuses.pop("none", None)
        self.call("RECONCILE", {"tasks": [{"task_id": {"value": "none"}}]})
        until("the reconciliation", lambda: "none" in self.statuses)
        offers += [self.offers.get() for _ in range(self.offers.qsize())]
        accept = {"offer_ids": [it["id"] for it in offers], "operations": operations(offers[0]["agent_id"])}
        self.call("ACCEPT", accept | {"filters": {"refuse_seconds": 0}})

    def create_volume(self, name: str, path: str) -> Json:
        reserved = scalar("disk", 10) | {"reservations": [{"type": "DYNAMIC", "role": "r", "principal": self.name}]}
        disk = {"persistence": {"id": name, "principal": self.name}, "volume": {"container_path": path, "mode": "RW"}}
        volume = reserved | {"disk": disk}
        create = {"type": "CREATE", "create": {"volumes": [volume]}}
        self.perform(lambda _: [{"type": "RESERVE", "reserve": {"resources": [reserved]}}, create])
        return volume

    def start(self, *tasks: Json, as_group: bool = False) -> str:
        """Returns the name of the last task."""

        def launch(agent_id: Json) -> list[Json]:
            placed = [it | {"agent_id": agent_id} for it in tasks]
            if not as_group:
                return [{"type": "LAUNCH", "launch": {"task_infos": placed}}]
            resources = [scalar("cpus", 0.1), scalar("mem", 32), scalar("disk", 1)]
            executor = {"type": "DEFAULT", "executor_id": tasks[0]["task_id"], "resources": resources}
            group = {"executor": executor | {"framework_id": self.id}, "task_group": {"tasks": placed}}
            return [{"type": "LAUNCH_GROUP", "launch_group": group}]

        self.perform(launch, next((it for it in tasks[0]["resources"] if "disk" in it), None))
        return tasks[-1]["name"]

    def reach(self, name: str, *states: str) -> Json:
        until(f"{name} in {states}", lambda: self.statuses.get(name, {}).get("state") in (*states, *ENDED))
        status = self.statuses[name]
        assert status["state"] in states, status
        return status

    def run(self, *tasks: Json, as_group: bool = False) -> str:
        """The output of the last task, which has to finish."""
        self.reach(name := self.start(*tasks, as_group=as_group), "TASK_FINISHED")
        return mesoraft("tasks", "logs", name, identity=self.name)

    def fails(self, launched: Json, state: str, pattern: str) -> str:
        message = self.reach(self.start(launched), state)["message"]
        assert re.search(pattern, message), message
        return message


def hold_secrets(shop: Framework, volume: Json) -> tuple[str, dict[str, str]]:
    """Starts a task with a secret in every place. Returns its name, and the command that finds each."""
    files = {"sandbox": "secret", "volume": "var/data/secret", "tmp": "/tmp/secret"}
    files |= {"var_tmp": "/var/tmp/secret", "shm": "/dev/shm/secret"}
    writes = "".join(f"echo word-of-{row} > {path}; " for row, path in files.items())
    check = {"type": "COMMAND", "command": {"value": "test -e /tmp/secret"}, "delay_seconds": 0, "interval_seconds": 1}
    holder = task(f"set -e; ipcmk -Q; {writes} echo word-of-output; exec sleep 4242", volume, health_check=check)
    secret = {"type": "VALUE", "value": {"data": base64.b64encode(b"word-of-variable").decode()}}
    holder["command"]["environment"] = {"variables": [{"name": "PASSWORD", "type": "SECRET", "secret": secret}]}
    name = shop.start(holder)
    until("the health check passes", lambda: shop.reach(name, "TASK_RUNNING").get("healthy"))
    files |= {"sandbox": str(find(f"{name}/runs/*/secret")), "volume": str(find("orders/secret"))}
    return name, {row: f"cat {path}" for row, path in files.items()} | {
        "variable": "cat /proc/[0-9]*/environ | tr '\\0' '\\n'",
        "output": "cat /proc/[0-9]*/cwd/stdout",
        "queue": "test $(wc -l < /proc/sysvipc/msg) -gt 1 && echo word-of-queue",
    }


def found_by(run: Callable[[str], str], rows: dict[str, str]) -> set[str]:
    script = "; ".join(rows.values())
    output = run(f"cd $MESOS_SANDBOX; ({script}) > found 2> /dev/null; grep -a word-of found; echo searched")
    assert "searched" in output, output
    return set(re.findall(r"^(?:PASSWORD=)?word-of-(\w+)", output, re.MULTILINE))


def reaches_no_secret(intruder: Framework, holder: str, rows: dict[str, str], volume: Json, public: Path) -> None:
    kinds: dict[str, Callable[[str], str]] = {
        "command": lambda script: intruder.run(task(script)),
        "member of a group": lambda script: intruder.run(task(script), as_group=True),
        "container": lambda script: intruder.run(task(script, container=docker())),
        "image from --image_dir": lambda script: intruder.run(task(script, container=FROM_IMAGE_DIR)),
    }
    for kind, run in kinds.items():
        assert not (found := found_by(run, rows)), f"a {kind} of {intruder.name} finds {found}"

    pid = subprocess.check_output(["pgrep", "-fx", "sleep 4242"], text=True).strip()
    for uri in (rows["sandbox"].split()[1], rows["volume"].split()[1], f"/proc/{pid}/environ"):
        intruder.fails(task("true", uris=(uri,)), "TASK_FAILED", "No such file")
    intruder.fails(task("true", uris=(public / "link.tar", public / "through.tar")), "TASK_FAILED", "through.tar")
    intruder.fails(task("true", uris=(public / "withdrawn",)), "TASK_FAILED", "No such file")
    intruder.fails(task("true", volume), "TASK_ERROR", "--grant=volumes:shop")
    intruder.fails(task("true", container=docker(volume="cache:/cache")), "TASK_FAILED", "another principal")
    intruder.fails(task("true", container=docker(PRIVATE_IMAGE)), "TASK_FAILED", "cannot pull")
    for words in (["tasks", "logs", holder], ["tasks", "exec", holder, "--", "cat", "secret"], ["api", "/state"]):
        printed = mesoraft(*words, identity=intruder.name, must=False)
        assert "word-of" not in printed and "/tmp/secret" not in printed, printed


def reaches_not_the_host(intruder: Framework, keys: Path) -> None:
    mounted = {"volumes": [{"host_path": str(keys), "container_path": "/keys", "mode": "RO"}]}
    linux = {"share_pid_namespace": True, "effective_capabilities": {"capabilities": ["SETUID"]}}
    rows = {
        f"path:{keys}:ro": docker() | mounted,
        "path:/": docker(volume="/:/host"),
        "privileged": docker(privileged="true"),
        "device:/dev/kmsg": docker(device="/dev/kmsg"),
        "host_ipc,host_pid": docker(pid="host", ipc="host"),
        "capability:SYS_ADMIN,unconfined": docker(cap_add="SYS_ADMIN", security_opt="seccomp=unconfined"),
        "capability:SETUID,host_pid": {"type": "MESOS", "linux_info": linux},
    }
    for grant, container in rows.items():
        remedy = f"`mesoraft identities update {intruder.name} --grant={grant}`"
        intruder.fails(task("true", container=container), "TASK_ERROR", re.escape(remedy))
    mesoraft("identities", "update", intruder.name, f"--grant=path:{keys}:ro")
    assert "secrets.key" in intruder.run(task("ls /keys", container=docker() | mounted))
    mesoraft("identities", "update", intruder.name, f"--withdraw=path:{keys}:ro")


def root_stays_in_its_container(batch: Framework) -> None:
    bounding = "grep CapBnd /proc/self/status"
    assert batch.run(task(f"id -u; {bounding}", container=docker())).split() == ["0", "CapBnd:", "00000000a00405fb"]
    assert batch.run(task(bounding, container=FROM_IMAGE_DIR)).split()[1] == "00000000a00405fb"
    assert Framework("system", "root").run(task(bounding, container=FROM_IMAGE_DIR)).split()[1] == "00000000a00425fb"

    volume = batch.create_volume("tools", "tools")
    batch.run(task("cp /usr/bin/id tools/id", volume))
    plant = "cd $MESOS_SANDBOX; cp tools/id id; chown 0 id tools/id; chmod 4755 id tools/id"
    batch.run(planter := task(plant, volume, container=docker()))
    assert batch.run(task("test -u tools/id && tools/id -u", volume)).strip() == "65534"
    for planted in (find("roles/r/tools/id"), find(f"{planter['name']}/runs/*/id")):
        tried = subprocess.run(["runuser", "-u", "daemon", "--", planted, "-u"], capture_output=True, check=False)
        assert b"Permission denied" in tried.stderr, tried


def keeps_working(shop: Framework, public: Path) -> None:
    writer = task("echo a > /tmp/a; echo b > /dev/shm/b; ipcmk -Q; echo c > c")
    waits = f"until cat ../{writer['name']}/c; do sleep 0.1; done 2> /dev/null"
    reader = task(f"{waits}; cat /tmp/a /dev/shm/b; wc -l < /proc/sysvipc/msg")
    assert shop.run(writer, reader, as_group=True).split() == ["c", "a", "b", "2"]

    command = {"value": f"exec /usr/bin/python3 {public}/executor.py"}
    executor = {"executor_id": {"value": f"custom-{next(NUMBERS)}"}, "command": command}
    volume = shop.create_volume(name := f"later-{next(NUMBERS)}", "state/db")
    first, later = (task("", it, executor=executor) for it in (None, volume))
    for launched in (first, later):
        del launched["command"]
        shop.reach(shop.start(launched), "TASK_RUNNING")
    mesoraft("tasks", "exec", first["name"], "--", "sh", "-c", "echo row > state/db/table")
    assert find(f"{name}/table").read_text() == "row\n"
    assert "orders" not in mesoraft("tasks", "exec", first["name"], "--", "sh", "-c", "ls $(readlink state/db)/..")

    assert "own program" in mesoraft("run", "--role=r", "--user=nobody", "--image=local", identity="shop")
    shop.fails(task("true", shop.create_volume(f"lost-{name}", "link"), (public / "link.tar",)), "TASK_FAILED", "replaced")


def main(public: Path) -> None:
    # As on a server, nothing above the agent's own directories keeps other users out.
    for directory in (public, Path()):
        directory.chmod(0o755)
    shop, intruders = Framework("shop"), [Framework("batch"), Framework("other", "daemon")]
    volume = shop.create_volume("orders", "var/data")
    holder, rows = hold_secrets(shop, volume)
    # Its own session finds everything, so no row is empty.
    found = found_by(lambda script: mesoraft("tasks", "exec", holder, "--", "sh", "-c", script), rows)
    assert found == set(rows), found
    assert "word-of-output" in mesoraft("tasks", "logs", holder, identity="shop")
    # A running task's volume is not offered.
    spare = shop.create_volume("spare", "data")

    shutil.copy(Path(__file__).parents[2] / "apache/executor.py", public)
    (public / "link").symlink_to(find("orders/secret").parent)
    for archive, source, name in [("link.tar", "link", "link"), ("through.tar", "executor.py", "link/planted")]:
        with tarfile.open(public / archive, "w") as file:
            file.add(public / source, name)
    (public / "withdrawn").write_text("word-of-cache")
    (public / "config.json").write_text(LOGIN)
    private = task("cat /marker", container=docker(PRIVATE_IMAGE, volume="cache:/cache"), uris=(public / "withdrawn",))
    private["command"]["uris"].append({"value": str(public / "config.json"), "output_file": ".docker/config.json"})
    assert shop.run(private).strip() == "word-of-image"
    (public / "withdrawn").unlink()
    assert shop.run(task("cat withdrawn", uris=(public / "withdrawn",))).strip() == "word-of-cache"

    for is_restarted in (False, True):
        if is_restarted:
            subprocess.run(["bash", "-ec", "restart"], check=True)
        for intruder in intruders:
            reaches_no_secret(intruder, holder, rows, spare, public)
            reaches_not_the_host(intruder, Path("1/etc/mesoraft").absolute())
        keeps_working(shop, public)
    root_stays_in_its_container(intruders[0])
    assert shop.statuses[holder]["state"] == "TASK_RUNNING"
    assert [it.name for it in find("orders/secret").parent.iterdir()] == ["secret"]
    assert "not isolated" not in mesoraft("status")


with tempfile.TemporaryDirectory() as directory:
    main(Path(directory))
