"""An application's mix on one ioredis connection, to Sihai and to replicated Valkey in three zones."""

import json
import statistics
import time
from argparse import Namespace
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from harness.checks import DEADLINE_S, Failure, expect, require
from harness.links import Link, bound_socket, require_links, round_trip_ms, start_links
from harness.network import Host, make_hosts
from harness.nodes import Node, wait_until_ready, wait_until_settled
from harness.peers import replicate, start_peer, wait_until_caught_up
from harness.processes import Process
from harness.servers import Server

from . import npm, pages
from .load import in_turns
from .provenance import ROOT
from .publish import writes_readmes
from .servers import DURABLE, Peer, node_that_leads
from .sides import Side
from .tables import Ratio, Row, median_cell, say, table, throughput_table

ROUND_TRIP_MS = 2
HANDLERS = 100
LIMITERS = ("INCR", "script", "MULTI")
AT_LEADER, AT_FOLLOWER = "Sihai at the leader", "Sihai at a follower"
NO_WAIT, OWN_WAIT, SHARED_WAIT = "Valkey without WAIT", "Valkey with WAIT 1", "Valkey with a shared WAIT 1"
# The last argument of ioredis_mix.js.
WAITS = {NO_WAIT: "none", OWN_WAIT: "each", SHARED_WAIT: "shared"}
# The READMEs quote this limiter only.
HEADLINE_LIMITER = "script"
README_WORDS = {
    ROOT / "README.md": (
        "In three zones {ms} ms apart, an application with a scripted rate limiter runs {waiting} times as fast as on "
        "{valkey} with `WAIT 1`, and {plain} times as fast as on Valkey without `WAIT`."
    ),
    ROOT / "README.zh-CN.md": (
        "在往返 {ms} 毫秒的三个可用区中，对于用脚本限流的应用，Sihai 的吞吐量是 {valkey} 使用 `WAIT 1` 时的 "
        "{waiting} 倍，是 Valkey 不使用 `WAIT` 时的 {plain} 倍。"
    ),
}

# The name of a side, and a limiter.
Case = tuple[str, str]


class Turn(NamedTuple):
    rate: float
    p50_ms: float
    p99_ms: float
    round_trip_ms: float


def zones_obstacle(peers: Sequence[Peer]) -> str | None:
    """Why this machine can't run the part, if it can't."""
    try:
        _valkey(peers)
        require_links()
    except Failure as failure:
        return str(failure)
    return None


def of_zones(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\nan application's mix in three zones")
    valkey = _valkey(peers)
    # First, because the zones reach no registry.
    version = npm.install("clients", folder / "clients", "ioredis")
    with ExitStack() as stack:
        zones = Zones(stack, folder, options.seconds)
        sides = _start_sihai(stack, folder, zones.hosts, binary) + _start_valkey(stack, folder, zones.hosts, valkey)
        measures = {
            (side.name, limiter): side.settled(partial(zones.measure, side, limiter))
            for limiter in LIMITERS
            for side in sides
        }
        turns = dict(zip(measures, in_turns(options.pairs, list(measures.values())), strict=True))
    note = (
        f"{HANDLERS} handlers share one connection of ioredis {version}. A request is the rate limiter, GET and SET. "
        f"Sihai has one shard on three nodes, and {valkey.name} a primary and two replicas. The round trip between "
        f"zones is set to {ROUND_TRIP_MS} ms; the last table has the median that was measured under each load."
    )
    say("\n".join(["", *_targets_table(turns)]))
    for readme, words in README_WORDS.items():
        lines = _headlines(turns, words, valkey)
        say("\n".join(["", *lines]))
        if writes_readmes(options):
            pages.write(readme, "zones", lines)
    return [*_ratios_table(turns), "", *_figures_table(turns), "", note, ""]


class Zones:
    """Three hosts with links between them, and the application."""

    def __init__(self, stack: ExitStack, folder: Path, seconds: float) -> None:
        self._folder, self._seconds = folder, seconds
        self.hosts = make_hosts(stack, 3)
        self._carrier = start_links(stack, folder, self.hosts, Link(delay_ms=ROUND_TRIP_MS / 2))
        self._probes = [bound_socket(stack, host) for host in self.hosts[:2]]

    def measure(self, side: Side, limiter: str) -> Turn:
        entry = side.entry
        entry.ask("FLUSHALL")
        turn, counters = self._run_application(entry, limiter, WAITS.get(side.name, "none"))
        require(side.entry is entry, f"{side.name}: the leader has changed during the turn")
        for server in side.servers:
            if side.name in WAITS and server is not entry:
                wait_until_caught_up(entry, server)
            expect(f"the counters at {server.directory.name}", server.ask("MGET", *counters), list(counters.values()))
        say(f"  {limiter}, {side.name}: {turn.rate:,.0f}/s")
        return turn

    def _run_application(self, server: Server, limiter: str, wait: str) -> tuple[Turn, dict[str, str]]:
        """Also returns the value that each counter must have."""
        words = map(str, [server.address, server.port, HANDLERS, self._seconds, limiter, wait])
        log = self._folder / "application.log"
        log.unlink(missing_ok=True)
        deadline, round_trips = time.monotonic() + self._seconds + DEADLINE_S, []
        with Process(["node", self._folder / "clients/ioredis_mix.js", *words], log) as application:
            while application.is_running():
                require(time.monotonic() < deadline, f"the mix with {limiter} hangs at {server.directory.name}")
                self._carrier.require_running()
                round_trips.append(round_trip_ms(*self._probes))
                time.sleep(0.05)
        output = application.output()
        require(application.child.returncode == 0, f"the mix with {limiter} at {server.directory.name}:\n{output}")
        result = json.loads(output.splitlines()[-1])
        return Turn(**result["figures"], round_trip_ms=statistics.median(round_trips)), result["counters"]


def _valkey(peers: Sequence[Peer]) -> Peer:
    found = [peer for peer in peers if peer.name.startswith("Valkey")]
    require(found, "no peer is Valkey (set VALKEY9_BIN, or use --peer)")
    return found[-1]


def _start_sihai(stack: ExitStack, folder: Path, hosts: Sequence[Host], binary: Path) -> list[Side]:
    nodes: list[Node] = []
    for number, host in enumerate(hosts, 1):
        flags = [f"--zone=zone-{number}", *(first.join_flag for first in nodes[:1])]
        nodes.append(Node(stack, folder / f"node-{number}", flags, binary=binary, shards=1, host=host))
        wait_until_ready(nodes)
    wait_until_settled(nodes)
    return [Side(name, nodes, partial(node_that_leads, nodes, name == AT_LEADER)) for name in (AT_LEADER, AT_FOLLOWER)]


def _start_valkey(stack: ExitStack, folder: Path, hosts: Sequence[Host], valkey: Peer) -> list[Side]:
    flags = [*DURABLE, "--repl-diskless-sync-delay", "0"]
    servers = [
        start_peer(stack, folder / f"valkey-{number}", valkey.path, *flags, host=host)
        for number, host in enumerate(hosts, 1)
    ]
    for replica in servers[1:]:
        replicate(replica, servers[0])
    return [Side(name, servers) for name in WAITS]


def _figures_table(turns: Mapping[Case, Sequence[Turn]]) -> list[str]:
    rows = [
        [f"{limiter}, {side}", *map(median_cell, zip(*runs, strict=True), (0, 1, 1, 2))]
        for (side, limiter), runs in turns.items()
    ]
    return table(["limiter and server", "requests per second", "p50, ms", "p99, ms", "round trip, ms"], rows)


def _ratios(turns: Mapping[Case, Sequence[Turn]], ours: str, theirs: str) -> list[Ratio]:
    """One for each limiter."""
    return [Ratio(*([turn.rate for turn in turns[side, limiter]] for side in (ours, theirs))) for limiter in LIMITERS]


def _ratios_table(turns: Mapping[Case, Sequence[Turn]]) -> list[str]:
    pairs = [(AT_LEADER, OWN_WAIT), (AT_LEADER, SHARED_WAIT), (AT_LEADER, NO_WAIT), (AT_FOLLOWER, OWN_WAIT)]
    return table(["", *LIMITERS], ([" ÷ ".join(pair), *map(str, _ratios(turns, *pair))] for pair in pairs))


def _headlines(turns: Mapping[Case, Sequence[Turn]], words: str, valkey: Peer) -> list[str]:
    column = LIMITERS.index(HEADLINE_LIMITER)
    waiting, plain = (_ratios(turns, AT_LEADER, peer)[column].headline for peer in (OWN_WAIT, NO_WAIT))
    return [words.format(ms=ROUND_TRIP_MS, valkey=valkey.name, waiting=waiting, plain=plain)]


def _targets_table(turns: Mapping[Case, Sequence[Turn]]) -> list[str]:
    def row(name: str, wanted: float, first: Case, second: Case) -> Row:
        ratios = Row(name, wanted)
        ratios.ours, ratios.theirs = ([turn.rate for turn in turns[case]] for case in (first, second))
        return ratios

    rows = [
        row(f"{side}: {limiter} / INCR", 0.8, (side, limiter), (side, "INCR"))
        for side in (AT_LEADER, AT_FOLLOWER)
        for limiter in LIMITERS[1:]
    ]
    rows += [
        row(f"{limiter}: {AT_LEADER} / {OWN_WAIT}", 1.0, (AT_LEADER, limiter), (OWN_WAIT, limiter))
        for limiter in LIMITERS
    ]
    return throughput_table(rows, "second", "first", "requests")
