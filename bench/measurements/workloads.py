"""Plain commands, scripts, multi-key commands and pipelines, beside peers without replicas."""

from argparse import Namespace
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from .comparison import Comparison
from .load import CLIENTS, COUNT_SCRIPT, Measure, Test, TimedLoad, fill, in_turns, titled
from .servers import Peer, call, redis, sihai
from .tables import ratio_row, say, throughput_table

# Name, test and pipeline.
Load = tuple[str, Test, int]
PLAIN_LOADS: list[Load] = [
    ("SET", "set", 1),
    ("SET", "set", 16),
    ("GET", "get", 1),
    ("GET", "get", 16),
]
READ_LOAD: Load = ("a script with GET", ["EVAL", "return redis.call('GET', KEYS[1])", "1", "key:__rand_int__"], 1)
# Name, test, pipeline, and the targets on one node and on three.
SCRIPT_LOADS: list[tuple[str, Test, int, float, float]] = [
    ("a rate limiter's script", COUNT_SCRIPT, 1, 1.0, 0.4),
    ("a rate limiter's script, pipelines of 16", COUNT_SCRIPT, 16, 0.8, 0.3),
    ("a rate limiter's script, one hot key", [*COUNT_SCRIPT[:-1], "rate:hot"], 1, 1.0, 0.4),
    ("MGET of 10 keys", ["MGET", *["key:__rand_int__"] * 10], 1, 1.0, 0.5),
    ("MSET of 10 keys", "mset", 1, 1.0, 0.3),
]


def of_workloads(binary: Path, folder: Path, options: Namespace, peer: Peer) -> list[str]:
    """A script that reads on one node, where the part "redis" has the plain commands, and all of them on three."""
    say(f"\nthree nodes against one {peer.name} (appendfsync always)")
    rows = []
    for nodes, name, loads in [(1, "one node", [READ_LOAD]), (3, "three nodes", [*PLAIN_LOADS, READ_LOAD])]:
        with ExitStack() as stack:
            ours = sihai(stack, binary, folder / f"sihai{nodes}", nodes)
            sides = [ours, [redis(stack, folder / f"redis{nodes}", peer)]]
            for ports in sides:
                fill(ports)
            for title, test, pipeline in loads:
                rates = in_turns(options.pairs, [TimedLoad(options.seconds, pipeline, test, ports) for ports in sides])
                rows.append(ratio_row(titled(f"{name}: {title}", pipeline), None, *rates))
    note = f"{CLIENTS} clients, spread over the nodes. The peer is one server without replicas."
    heading = f"## Three nodes, and a script that reads, against {peer.name}"
    return [heading, "", *throughput_table(rows, peer.name), "", note, ""]


def of_scripts(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\na rate limiter and multi-key commands")
    with ExitStack() as stack:
        sides = Comparison(stack, binary, folder, options.pairs, peers)
        for ports in (sides.one, sides.three, *sides.peers.values()):
            fill(ports)
        for name, test, pipeline, on_one, on_three in SCRIPT_LOADS:
            load = partial(TimedLoad, options.seconds, pipeline, test)
            one, three = load(sides.one), load(sides.three[:1])
            sides.add([(f"one node: {name}", on_one, one), (f"three nodes: {name}", on_three, three)], load)
    note = f"{CLIENTS} clients, all through one node. The script calls INCR and PEXPIRE. The peers have no replicas."
    return ["## Scripts and multi-key commands", "", *sides.table(), "", note, ""]


def of_order(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\npipelines in the default order, and ordered per shard")
    load = partial(TimedLoad, options.seconds, 16, "set")

    def ordered(order: str, ports: list[int]) -> Measure:
        def choose() -> None:
            for port in ports:
                call(port, "CONFIG", "SET", "pipeline-order", order)

        def measure() -> float:
            choose()
            return sized_load()

        choose()
        sized_load = load(ports)
        return measure

    with ExitStack() as stack:
        sides = Comparison(stack, binary, folder, options.pairs, peers)
        _, default = call(sides.one[0], "CONFIG", "GET", "pipeline-order")
        cases = [
            (f"{name}: SET, {title}", None, ordered(order, ports))
            for name, ports in [("one node", sides.one), ("three nodes", sides.three)]
            for title, order in [("default order", default), ("ordered per shard", "shard")]
        ]
        rates = sides.add(cases, load)
    rows = [ratio_row("one node", 1.0, *rates[:2]), ratio_row("three nodes", 0.7, *rates[2:])]
    orders = throughput_table(rows, "`shard`", f"`{default}`, the default")
    note = f"{CLIENTS} clients over all nodes, pipelines of 16."
    return ["## Pipeline order", "", *sides.table(), "", *orders, "", note, ""]
