"""The faults of bench/failover.

Each takes the nodes, the applications' node first, and returns the time from which recovery is counted. A killed or
partitioned node stays so, since an application that only waits for its return hasn't failed over.
"""

import time
from collections.abc import Callable

from harness.nodes import Node, wait_until_balanced, wait_until_ready
from harness.ports import HOST
from harness.processes import run, variable

OUTAGE_S = 10


def kill(nodes: list[Node]) -> float:
    began = time.time()
    nodes[0].kill()
    return began


def partition(nodes: list[Node]) -> float:
    began = time.time()
    nodes[0].ask("DEBUG", "ISOLATE", 1)
    return began


def outage(nodes: list[Node]) -> float:
    """The applications' node stays up without a majority."""
    return blackout(nodes[1:])


def blackout(nodes: list[Node]) -> float:
    """No node is up. Recovery includes the start of the processes and the elections."""
    for node in nodes:
        node.kill()
    time.sleep(OUTAGE_S)
    ended = time.time()
    for node in nodes:
        node.start()
    return ended


def restart(nodes: list[Node]) -> float:
    """A rolling restart, gated by /readyz."""
    began = time.time()
    for node in nodes:
        node.process.terminate(timeout_s=10)
        node.start()
        wait_until_ready(nodes)
        # As with minReadySeconds, load balancers and clients get time to return to the node.
        time.sleep(2)
    return began


def split(nodes: list[Node]) -> float:
    """Three shards are split off, and their leaderships move to the other nodes."""
    began = time.time()
    count = int(nodes[0].call.info()["shards"]) + 3
    flags = [f"--addr={HOST}:{nodes[0].port}", f"--password-file={nodes[0].directory.parent / 'password'}"]
    run(variable("SIHAI"), "shard", "grow", str(count), *flags)
    wait_until_balanced(nodes)
    return began


FAULTS: dict[str, Callable[[list[Node]], float]] = {
    fault.__name__: fault for fault in (kill, partition, outage, blackout, restart, split)
}
