"""Starts the servers of each side with an fsync for every write, and reads their processor time."""

import contextlib
import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from harness.clocks import ProcessorClock
from harness.nodes import start_cluster, wait_until_replicated
from harness.peers import replicate, start_peer
from harness.processes import new_directory
from harness.servers import Server

from ..servers import DURABLE, node_that_leads
from .cases import DataSet
from .connections import Connections

SIHAI, BASELINE = "Sihai", "baseline"
CLIENTS = 50
PEER_FLAGS = (*DURABLE, "--repl-diskless-sync-delay", "0", "--enable-debug-command", "local")
# Servers are idle if they use less than this share of a pause.
IDLE_SHARE = 0.1
SETTLE_SECONDS_MAX = 3


class Product(NamedTuple):
    """A program to measure. `flags` are for a peer."""

    name: str
    program: Path
    flags: Sequence[str] = ()

    @property
    def is_sihai(self) -> bool:
        return self.name in (SIHAI, BASELINE)


class Deployment:
    """The new, empty servers of one product. Clients use `entry`, which is the leader or the primary.

    A peer has no available databases and no shards, so it takes such a data set like any other.
    """

    def __init__(self, stack: ExitStack, folder: Path, product: Product, nodes: int, data_set: DataSet) -> None:
        self.product, self.folder, self.database = product, new_directory(stack, folder), 0
        self.servers: Sequence[Server]
        self.entry: Server
        if product.is_sihai:
            cluster = start_cluster(stack, self.folder, nodes, binary=product.program, shards=data_set.shards)
            wait_until_replicated(cluster)
            self.servers, self.entry = cluster, cluster[0] if data_set.shards else node_that_leads(cluster, True)
            if data_set.is_available:
                self.database = self.entry.call("DATABASE", "CREATE", "costs", "MODE", "available")
                self.entry.call("SELECT", self.database)
        else:
            folders = [self.folder / f"server-{number}" for number in range(nodes)]
            self.servers = [start_peer(stack, own, product.program, *PEER_FLAGS, *product.flags) for own in folders]
            self.entry = self.servers[0]
            for replica in self.servers[1:]:
                replicate(replica, self.entry)
        self._clocks = [ProcessorClock(server.process.child.pid) for server in self.servers]
        self.clients, self.loader = self.connect(stack, CLIENTS), self.connect(stack, 1)

    def connect(self, stack: ExitStack, count: int) -> Connections:
        return Connections(stack, self.entry.port, count, self.database)

    def command_flags(self) -> dict[str, list[str]]:
        """The server's command table."""
        return {name.lower(): flags for name, _, flags, *_ in self.entry.ask("COMMAND")}

    def cpu_seconds(self) -> float:
        return sum(clock.seconds() for clock in self._clocks)

    def timed(self, work: Callable[[], object]) -> float:
        """The servers' processor seconds for `work`, with all that they do until they are idle again."""
        before = self.settle()
        work()
        return self.settle() - before

    def settle_replicas(self) -> float:
        """Like `settle`, but first makes the replicas apply all writes, which could otherwise fall into the next turn.

        A follower of Sihai learns of the last commit only with its leader's next message, and a read causes one.
        """
        if len(self.servers) > 1:
            self.entry.call("DBSIZE")
        return self.settle()

    def settle(self) -> float:
        """Waits until the servers are idle, and returns their processor seconds. Replicas get a longer pause."""
        pause_s = 0.001 if len(self.servers) == 1 else 0.005
        deadline, used = time.monotonic() + SETTLE_SECONDS_MAX, self.cpu_seconds()
        while True:
            time.sleep(pause_s)
            before, used = used, self.cpu_seconds()
            # On a busy machine, a server may have work and yet get no processor time during the pause.
            is_idle = used - before < IDLE_SHARE * pause_s and not any(clock.is_busy() for clock in self._clocks)
            if is_idle or time.monotonic() > deadline:
                return used


@contextlib.contextmanager
def on_one_core() -> Iterator[None]:
    """Makes this process and the servers that it starts batch tasks of one core.

    A batch task doesn't preempt the client when a request wakes it, so requests queue as they do at full load.
    """
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    try:
        yield
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
        os.sched_setaffinity(0, cores)
