"""Compares mesoraft's master with Apache's on seeded sequences of calls. See ../README.md."""

import argparse
import multiprocessing
import re
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from google.protobuf import text_format
from master import Master
from pair import Diverged, Mismatch, Pair
from schema import ROOT, name_of
from sequence import Sequence
from sockets import PATIENCE, Network

# Without periodic allocations, each of its offers follows from a call.
APACHE = [
    sys.executable,
    str(ROOT / "tests/apache/mesos.py"),
    "master",
    "--registry=in_memory",
    "--allocation_interval=1days",
]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mesoraft", help="the binary")
    parser.add_argument("--seeds", default="1..7", help="FIRST..END, without END")
    parser.add_argument("--calls", type=int, default=400, help="for each seed")
    parser.add_argument("--ports", type=int, nargs=3, default=[15050, 15051, 15052])
    parser.add_argument("--patience", type=float, default=20, help="seconds until a difference counts")
    parser.add_argument("--history", type=int, default=3, help="calls to print before a difference")
    return parser.parse_args()


def abort_of(master: Master) -> str | None:
    try:
        master.process.wait(PATIENCE)
    except subprocess.TimeoutExpired:
        return None
    cause = re.search(
        r"^F\d+ .*? (\S+:\d+)|^ABORT.*?(\w+\.\w+:\d+)", master.log.read_text(errors="replace"), re.MULTILINE
    )
    return cause[1] or cause[2] if cause else f"exit status {master.process.returncode}"


def run_calls(pair: Pair, seed: int, calls: int) -> None:
    sequence = Sequence(pair, seed)
    try:
        while pair.counts["calls"] < calls:
            sequence.step()
    except Diverged as reason:
        pair.counts[f"ended by: {reason}"] += 1
    except ConnectionError:
        pair.ours.read("GET_STATE")
        if not (cause := abort_of(pair.apache)):
            raise
        pair.counts[f"ended by: Apache's master aborts at {cause}, in {name_of(pair.history[-1][1])}"] += 1


def run_seed(options: argparse.Namespace, seed: int) -> Counter[str]:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    network, (apache_port, port, raft_port) = Network(), options.ports
    command = [
        options.mesoraft,
        "master",
        "--node_id=1",
        f"--raft_port={raft_port}",
        f"--initial_cluster=1=127.0.0.1:{raft_port}",
    ]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        stack.callback((apache := Master(network, APACHE, apache_port, Path(folder, "apache"))).stop)
        stack.callback((ours := Master(network, command, port, Path(folder, "mesoraft"))).stop)
        pair = Pair(network, apache, ours, options.patience)
        try:
            network.wait(apache.connect)
            network.wait(ours.connect)
            run_calls(pair, seed, options.calls)
        except (Mismatch, OSError) as error:
            pair.counts["failed seeds"] += 1
            print(f"seed {seed}, call {pair.counts['calls']} (Apache != mesoraft):\n{error}")
            for title, message in pair.history[-options.history :]:
                print(f"  after {title}\n    {text_format.MessageToString(message, as_one_line=True)}")
            for master in pair.masters:
                lines = [it for it in master.log.read_text(errors="replace").splitlines() if "http.cpp" not in it]
                print(*(f"  {master.log.name}: {it}" for it in lines[-options.history :]), sep="\n", flush=True)
        return pair.counts


def main() -> int:
    options = parse_options()
    counts: Counter[str] = Counter()
    # A process for each seed releases its sockets and caches.
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        for seed in range(*map(int, options.seeds.split(".."))):
            counts += pool.apply(run_seed, (options, seed))
    for name, count in sorted(counts.items()):
        print(f"{count:7} {name}")
    return int(bool(counts["failed seeds"]) or not counts["received RunTaskMessage"])


if __name__ == "__main__":
    sys.exit(main())
