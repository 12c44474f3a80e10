"""Reads at a follower beside those at the leader, reads with and without leases, and the bytes between the nodes."""

import json
import time
from argparse import Namespace
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.nodes import Node, start_cluster, wait_until_balanced, wait_until_settled
from harness.peers import Etcd
from harness.processes import Process, run

from .load import CLIENTS, TimedLoad, benchmark, in_turns
from .servers import node_that_leads
from .sides import GET, KEY, SET, Side, key_count, load_keys
from .tables import Ratio, median_cell, say, table

LARGE_BYTES, LARGE_KEYS, LARGE_READS = 10_000, 1_000, 50_000
IDLE_SECONDS = 5
# IPv4, and TCP with timestamps.
HEADER_BYTES = 52
SETTINGS = {
    "forwarded": ("follower-reads", "no", "stale-read-users", ""),
    "linearizable": ("follower-reads", "yes", "stale-read-users", ""),
    "stale": ("follower-reads", "yes", "stale-read-users", "default"),
}
LOADS = {"GET": (GET, 1), "GET, pipelines of 16": (GET, 16), "MGET of 10 keys": (["MGET", *[KEY] * 10], 1)}


def of_reads(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nreads at a follower")
    rates, costs = [], []
    for shards, name in ((1, "one shard"), (8, "8 shards")):
        with ExitStack() as stack:
            nodes = start_cluster(stack, folder / name, 3, binary=binary, shards=shards)
            nodes[0].ask("CONFIG", "SET", "auto-balance", "no", "leader-placement", "primary")
            wait_until_settled(nodes)
            leader, follower = (node_that_leads(nodes, leads) for leads in (True, False))
            load_keys([Side(name, nodes)], key_count(options.quick))
            rates += [[f"{load}, {name}", *_rates(leader, follower, load, options)] for load in LOADS]
            fallbacks = [_fallbacks(leader, follower, pipeline, options) for pipeline in (1, 16)]
            costs.append([name, *fallbacks, *(_large_read(nodes, follower, way) for way in ("linearizable", "forwarded"))])
    return [
        *table(["a follower's rate ÷ the leader's", *SETTINGS, "the leader's, per second"], rates),
        "",
        *table(["", "forwarded beside SET", "beside pipelined SET", "bytes for a read of 10 kB", "if forwarded"], costs),
        "",
        f"{CLIENTS} readers, and as many writers of the same keys. Bytes are those between the nodes, with their headers.",
        "",
    ]


def of_leases(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nreads with and without leases")
    rows = []
    for shards, name in ((1, "one shard"), (6, "6 shards with spread leaders")):
        with ExitStack() as stack:
            nodes = start_cluster(stack, folder / str(shards), 3, binary=binary, shards=shards)
            if shards > 1:
                wait_until_balanced(nodes)
            wait_until_settled(nodes)
            load_keys([Side(name, nodes)], key_count(options.quick))
            leader = node_that_leads(nodes, True) if shards == 1 else nodes[0]
            rows += [[f"{load}, {name}", *_lease_rates(leader, load, options)] for load in LOADS]
    return [*table(["per second", "by default", "with leases", "default ÷ leases"], rows), ""]


def of_idle(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nidle clusters")
    with ExitStack() as stack:
        rows = [["etcd", *_idle_costs(Etcd(stack, folder / "etcd").processes)]]
    for shards in (1, 16 if options.quick else 1024):
        with ExitStack() as stack:
            nodes = start_cluster(stack, folder / str(shards), 3, binary=binary, shards=shards)
            wait_until_settled(nodes)
            rows.append([f"Sihai, `--shards {shards}`", *_idle_costs([node.process for node in nodes])])
    return [*table(["three idle nodes", "kB per second, with headers", "% of a core on each"], rows), ""]


def _rates(leader: Node, follower: Node, name: str, options: Namespace) -> list[str]:
    command, pipeline = LOADS[name]

    def load_at(node: Node) -> TimedLoad:
        return TimedLoad(options.seconds, pipeline, command, [node.port], keys=key_count(options.quick))

    def measure(load: TimedLoad, way: str) -> float:
        follower.ask("CONFIG", "SET", *SETTINGS[way])
        return load()

    turns: list[Callable[[], float]] = [load_at(leader), *(partial(measure, load_at(follower), way) for way in SETTINGS)]
    own, *others = in_turns(options.pairs, turns)
    return [*(str(Ratio(rates, own)) for rates in others), median_cell(own)]


def _lease_rates(node: Node, name: str, options: Namespace) -> list[str]:
    command, pipeline = LOADS[name]
    load = TimedLoad(options.seconds, pipeline, command, [node.port], keys=key_count(options.quick))

    def measure(setting: str) -> float:
        node.ask("CONFIG", "SET", "lease-reads", setting)
        return load()

    confirmed, leased = in_turns(options.pairs, [partial(measure, "no"), partial(measure, "yes")])
    return [median_cell(confirmed), median_cell(leased), str(Ratio(confirmed, leased))]


def _fallbacks(leader: Node, follower: Node, pipeline: int, options: Namespace) -> str:
    follower.ask("CONFIG", "SET", *SETTINGS["linearizable"])
    follower.ask("CONFIG", "RESETSTAT")
    keys = key_count(options.quick)
    words = ["-p", leader.port, "-n", 10**8, "-c", CLIENTS, "-P", pipeline, "-r", keys, *SET]
    with Process(["redis-benchmark", *map(str, words)], leader.directory.with_name("writers.log")) as writers:
        TimedLoad(options.seconds * options.pairs, 1, GET, [follower.port], keys=keys)()
        writers.require_running()
    counters = json.loads(follower.ask("SIHAI", "STATUS"))["counters"]
    forwarded = counters["follower_read_fallbacks"]
    return f"{100 * forwarded / (forwarded + counters['follower_reads']):.1f} %"


def _large_read(nodes: Sequence[Node], follower: Node, way: str) -> str:
    follower.ask("CONFIG", "SET", *SETTINGS[way])
    follower.call.pipeline(["SET", f"key:{number:012}", b"v" * LARGE_BYTES] for number in range(LARGE_KEYS))
    Side(way, nodes).wait_until_idle()
    processes = [node.process for node in nodes]
    before = _bytes_between(processes)
    benchmark([follower.port], LARGE_READS, CLIENTS, 1, GET, keys=LARGE_KEYS)
    return f"{(_bytes_between(processes) - before) / LARGE_READS:,.0f}"


def _idle_costs(processes: Sequence[Process]) -> list[str]:
    time.sleep(IDLE_SECONDS)
    sent, used = _bytes_between(processes), [process.cpu_seconds() for process in processes]
    time.sleep(IDLE_SECONDS)
    shares = sorted((process.cpu_seconds() - before) / IDLE_SECONDS for process, before in zip(processes, used, strict=True))
    rate = (_bytes_between(processes) - sent) / IDLE_SECONDS
    return [f"{rate / 1000:,.0f}", ", ".join(f"{100 * share:.1f}" for share in shares)]


def _bytes_between(processes: Sequence[Process]) -> int:
    """What has arrived on the open connections that have both ends in these processes."""
    lines = run("ss", "--tcp", "--info", "--processes", "--numeric", "--oneline").splitlines()
    sockets = [line.split() for line in lines if any(f"pid={process.child.pid}," in line for process in processes)]
    ends = {(columns[3], columns[4]) for columns in sockets}
    fields = [field.partition(":") for columns in sockets if (columns[4], columns[3]) in ends for field in columns]
    weights = {"bytes_received": 1, "segs_in": HEADER_BYTES}
    return sum(weights[name] * int(value) for name, _, value in fields if name in weights)
