"""A rolling upgrade from the previous release, under a memory cap and under load, loses and evicts nothing.

`.ci/long upgrade` runs this module. It needs a cgroup, as `cgroups` describes.
"""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

from harness.checks import expect, require, wait_until
from harness.nodes import Node, start_cluster, wait_until_ready, wait_until_replicated
from harness.processes import new_directory, run_script, variable
from harness.resp import ReplyError

from .survival import CAP_BYTES, MIB, PATIENCE_S

# This data is above the most that `maxmemory` can give a node of the new release.
KEYS, VALUE_BYTES = 2200, 100_000
FLAGS = ["--maxmemory=260mb", "--election-timeout=5s", "--request-timeout=20s", "--shards=4"]
COUNTERS = 16


def write_counters(nodes: list[Node], stop: threading.Event) -> list[int]:
    """Raises the counters through changing nodes, and returns the last acknowledged value of each."""
    acknowledged, number = [0] * COUNTERS, 0
    while not stop.wait(0.01):
        number += 1
        with suppress(OSError, ReplyError):
            nodes[number % len(nodes)].ask("SET", f"counter-{number % COUNTERS}", f"{number:012}")
            acknowledged[number % COUNTERS] = number
    return acknowledged


def cluster_versions(nodes: list[Node]) -> set[int]:
    return {int(node.call.info()["cluster_version"]) for node in nodes}


def main() -> None:
    with ExitStack() as stack:
        directory = new_directory(stack)
        nodes = start_cluster(stack, directory, 3, FLAGS, binary=variable("OLD_SIHAI_0_4_0"), cap_bytes=CAP_BYTES)
        wait_until_replicated(nodes)
        nodes[0].ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        for key in range(KEYS):
            nodes[0].ask("SET", key, b"v" * VALUE_BYTES)
        for counter in range(COUNTERS):
            nodes[0].ask("SET", f"counter-{counter}", f"{0:012}")
        expect("the keys before the upgrade", nodes[0].ask("DBSIZE"), KEYS + COUNTERS)
        old_version, stop = max(cluster_versions(nodes)), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write_counters, nodes, stop)
            try:
                for at, old in enumerate(list(nodes)):
                    old.process.terminate(PATIENCE_S)
                    nodes[at] = Node(stack, old.directory, FLAGS, ports=old.ports, prefix=old.prefix)
                    wait_until_ready(nodes, PATIENCE_S)
                wait_until("the version rises", lambda: min(cluster_versions(nodes)) > old_version, PATIENCE_S)
                # The new limits take effect within a few reports of the nodes' memory.
                time.sleep(10)
            finally:
                stop.set()
        for counter, number in enumerate(writer.result()):
            require(0 < number <= int(nodes[0].ask("GET", f"counter-{counter}")), f"counter {counter} has lost {number}")
        expect("the keys after the upgrade", [node.ask("DBSIZE") for node in nodes], [KEYS + COUNTERS] * 3)
        print(f"no key was lost; peak MiB {[node.process.peak_resident_bytes() // MIB for node in nodes]}")


if __name__ == "__main__":
    run_script(main)
