"""What the build of an index costs, and how long another client's SET waits meanwhile."""

import statistics
import time
from argparse import Namespace
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.nodes import Node, start_cluster
from harness.processes import run
from harness.resp import pairs

from .load import CLIENTS, in_turns
from .raw import send_all
from .search import INDEX, SCHEMA, create_index, say_target, wait_until_indexed
from .search_writes import Documents
from .sides import wait_until_idle
from .tables import Ratio, say, table

HEAD = ["", "processor, s", "SET, median ms", "during a build", "p99 during a build"]
DOCUMENTS, WORDS, SETS = 200_000, 30, 300
TARGET = 1 / 3


def of_search_builds(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nbuilds of an index")
    count = DOCUMENTS // (20 if options.quick else 1)
    writes = Documents(count, WORDS).writes(count, new_share=1)
    binaries = [binary, *([options.baseline.resolve()] if options.baseline else [])]
    names = ["Sihai", *(f"`{run(path, '--version')}`" for path in binaries[1:])]
    with ExitStack() as stack:
        nodes = [start_cluster(stack, folder / str(n), 1, binary=path, shards=1)[0] for n, path in enumerate(binaries)]
        for node in nodes:
            send_all(node.port, writes, CLIENTS, 100)
        seconds = in_turns(options.pairs, [partial(_build_seconds, node, count) for node in nodes])
        rows = [
            [name, f"{statistics.median(own):.1f}", *_latency_cells(node)]
            for name, node, own in zip(names, nodes, seconds, strict=True)
        ]
    if options.baseline:
        say_target("a build ÷ the baseline's", Ratio(*seconds).median, TARGET, at_most=True)
    return [*table(HEAD, rows), "", f"{count:,} documents of {WORDS} words.", ""]


def _build_seconds(node: Node, documents: int) -> float:
    wait_until_idle([node.process])
    before = node.process.cpu_seconds()
    create_index(node, INDEX, SCHEMA)
    wait_until_indexed(node, INDEX, documents)
    seconds = node.process.cpu_seconds() - before
    node.ask("FT.DROPINDEX", INDEX)
    return seconds


def _latency_cells(node: Node) -> list[str]:
    wait_until_idle([node.process])
    idle = _time_sets(node)
    create_index(node, INDEX, SCHEMA)
    building = _time_sets(node)
    while int(pairs(node.ask("FT.INFO", INDEX))["indexing"]):
        building += _time_sets(node)
    figures = statistics.median(idle), statistics.median(building), statistics.quantiles(building, n=100)[-1]
    return [f"{1e3 * figure:.1f}" for figure in figures]


def _time_sets(node: Node) -> list[float]:
    times = []
    with node.connect() as client:
        for _ in range(SETS):
            begun = time.perf_counter()
            client("SET", "other", "value")
            times.append(time.perf_counter() - begun)
    return times
