"""Workers that take jobs from lists with blocking commands."""

import selectors
import time
from argparse import Namespace
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.checks import DEADLINE_S, Failure, require
from harness.resp import Client, encode

from .comparison import Comparison
from .load import Measure
from .servers import Peer, call, pour
from .tables import ratio_row, say, throughput_table

WORKERS = 60
PRODUCERS = WORKERS // 2
JOB = b"0123456789abcdef"
PUSH = encode("LPUSH", "jobs", JOB)
# Name, each worker's command, and whether the workers wait for jobs.
POPS = [
    ("BRPOP of a full list", "BRPOP jobs 0", False),
    ("BRPOP, workers already waiting", "BRPOP jobs 0", True),
    ("BLMOVE to the worker's own list", "BLMOVE jobs worker:{} RIGHT LEFT 0", False),
    ("BRPOP of three lists", "BRPOP urgent normal jobs 0", False),
]


def of_pops(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\nblocking pops")

    def load(command: str, waiting: bool, ports: list[int]) -> Measure:
        return partial(_pop_rate, options.seconds, command, waiting, ports)

    rates = {}
    with ExitStack() as stack:
        sides = Comparison(stack, binary, folder, options.pairs, peers)
        for name, command, waiting in POPS:
            case = partial(load, command, waiting)
            (rates[name],) = sides.add([(f"three nodes: {name}", None, case(sides.three))], case)
    (first, full), *others = rates.items()
    rows = [ratio_row(name, 0.33, own, full) for name, own in others]
    note = (
        f"{WORKERS} workers in Python, over all nodes. Waiting workers are fed by {PRODUCERS} producers, whose LPUSH "
        "isn't counted. Otherwise the list is filled first; of three lists, only the last has jobs."
    )
    return ["## Blocking pops", "", *sides.table(), "", *throughput_table(rows, first, "this case"), "", note, ""]


def _pop_rate(seconds: float, command: str, waiting: bool, ports: list[int]) -> float:
    """Jobs a second: from a full list, or from producers that stay below half as many jobs as there are workers."""
    call(ports[0], "FLUSHALL")
    stock = 0 if waiting else 1000 * max(1, round(60 * seconds))
    if stock:
        pour(ports[0], [("LPUSH", "jobs", *[JOB] * 1000)] * (stock // 1000))
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        idle, pushed, popped = [], 0, 0
        for number in range(WORKERS + waiting * PRODUCERS):
            client = stack.enter_context(Client(ports[number % len(ports)]))
            request = encode(*command.format(number).split()) if number < WORKERS else PUSH
            selector.register(client.socket, selectors.EVENT_READ, (client, request))
            if request is PUSH:
                idle.append(client)
            else:
                client.socket.sendall(request)
        begun = time.perf_counter()
        while time.perf_counter() - begun < seconds and (waiting or popped < stock):
            while idle and pushed - popped < PRODUCERS:
                idle.pop().socket.sendall(PUSH)
                pushed += 1
            ready = selector.select(DEADLINE_S)
            require(ready, "no worker gets a job")
            for client, request in (key.data for key, _ in ready):
                reply = client.read()
                if request is PUSH and isinstance(reply, int):
                    idle.append(client)
                elif reply in (JOB, [b"jobs", JOB]):
                    popped += 1
                    client.socket.sendall(request)
                else:
                    raise Failure(f"{command}: a worker or producer was answered {reply!r}")
        return popped / (time.perf_counter() - begun)
