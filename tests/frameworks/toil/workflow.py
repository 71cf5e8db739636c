"""A Toil workflow that adds up squares. It is alone in its directory, all of which Toil sends to the workers."""

import os
import re
import sys
import time
from pathlib import Path


def allow_only_loopback(event, arguments):
    """Exits before Toil contacts or looks up another host. Toil would swallow an exception."""
    if event in ("socket.connect", "socket.sendto"):
        host = arguments[1][0]
    elif event in ("socket.getaddrinfo", "socket.gethostbyname"):
        host = arguments[0]
    else:
        return
    if not re.fullmatch(r"127(\.\d+){3}", str(host)):
        print(f"not the test cluster: {event}{arguments}", file=sys.stderr, flush=True)
        os._exit(70)


sys.addaudithook(allow_only_loopback)

import psutil
from toil import realtimeLogger
from toil.common import Toil
from toil.job import Job

# Toil finds its own address by connecting a UDP socket to an outside one, and no option turns that off.
realtimeLogger.get_public_ip = lambda: "127.0.0.1"


def square(number):
    return number * number


def total(numbers):
    return sum(numbers)


def squares(job, folder):
    """Waits for the test, which changes the leader meanwhile, and then fans out."""
    with open(Path(folder, "started"), "a") as starts:
        print("started", file=starts)
    while not Path(folder, "continue").exists():
        time.sleep(0.05)
    return job.addFollowOnFn(total, [job.addChildFn(square, number).rv() for number in (2, 3, 4)]).rv()


def fail(job, folder):
    """Raises an error on the first attempt, and kills its executor on the retry."""
    marker = Path(folder, "failed")
    if not marker.exists():
        marker.touch()
        raise RuntimeError(f"job failed in {folder}")
    with open(Path(os.environ["MESOS_SANDBOX"], "stderr"), "a") as stderr:
        print("last words", file=stderr)
    parents = psutil.Process().parents()
    next(it for it in parents if it.cmdline()[-1].endswith("_toil_mesos_executor")).kill()
    os._exit(1)


if __name__ == "__main__":
    parser = Job.Runner.getDefaultArgumentParser()
    parser.add_argument("--failing", action="store_true")
    options = parser.parse_args()
    with Toil(options) as toil:
        print("result:", toil.start(Job.wrapJobFn(fail if options.failing else squares, options.workDir)))
