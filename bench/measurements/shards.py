"""What a split costs a writer, and what many shards cost a node."""

import time
from argparse import Namespace
from contextlib import ExitStack
from pathlib import Path

from harness.checks import expect
from harness.nodes import Node, start_cluster, wait_until_replicated

from .load import CLIENTS, TimedLoad, benchmark, in_turns
from .servers import ports_of
from .sides import wait_until_idle
from .tables import Row, say, table, throughput_table

MANY, FEW = 1024, 16
SPLIT_KEYS = 10_000_000
IDLE_SECONDS = 5


def of_shards(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nsplits, and many shards")
    keys = SPLIT_KEYS // 100 if options.quick else SPLIT_KEYS
    pause_ms, rates = _split_pause_ms(binary, folder / "split", keys), []
    figures = [[f"the longest write while a shard of {keys:,} keys splits", f"{pause_ms:.0f} ms", "100 ms"]]
    for count in (1, 3):
        name = "one node" if count == 1 else "three nodes"
        rate = Row(f"SET, {name}", 0.7)
        with ExitStack() as stack:
            many = start_cluster(stack, folder / f"many-{count}", count, binary=binary, shards=MANY)
            wait_until_replicated(many)
            figures.append([f"an idle node with {MANY:,} shards, {name}", f"{_idle_percent(many):.1f} % of a core", "3 %"])
            few = start_cluster(stack, folder / f"few-{count}", count, binary=binary, shards=FEW)
            wait_until_replicated(few)
            loads = [TimedLoad(options.seconds, 1, "set", ports_of(nodes)) for nodes in (many, few)]
            for pair in zip(*in_turns(options.pairs, loads), strict=True):
                rate.add(*pair)
        rates.append(rate)
    rate_table = throughput_table(rates, f"{FEW} shards", f"{MANY:,} shards")
    return ["## Shards", "", *table(["", "measured", "target: at most"], figures), "", *rate_table, ""]


def _split_pause_ms(binary: Path, folder: Path, keys: int) -> float:
    """One node, and one client that writes to the half that moves."""
    with ExitStack() as stack:
        (node,) = start_cluster(stack, folder, 1, binary=binary, shards=1)
        benchmark([node.port], keys, CLIENTS, 256, "set", keys=2**31 - 1)
        wait_until_idle([node.process])
        writer, operator = stack.enter_context(node.connect()), stack.enter_context(node.connect())
        operator.send("SIHAI", "SPLIT", 1)
        longest, until = 0.0, time.perf_counter() + 3
        while (begun := time.perf_counter()) < until:
            writer("SET", "a", "1")
            longest = max(longest, time.perf_counter() - begun)
        expect("the shards after the split", node.call.info()["shards"], "2")
        return longest * 1000


def _idle_percent(nodes: list[Node]) -> float:
    # The leaderships are spread first.
    time.sleep(IDLE_SECONDS)
    before = sum(node.process.cpu_seconds() for node in nodes)
    time.sleep(IDLE_SECONDS)
    return (sum(node.process.cpu_seconds() for node in nodes) - before) / len(nodes) / IDLE_SECONDS * 100
