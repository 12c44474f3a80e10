"""Three nodes beside three etcd members, under the load of `etcdctl check perf --load=xl`."""

import itertools
import json
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness import web
from harness.checks import require
from harness.nodes import start_cluster, wait_until_replicated
from harness.peers import Etcd
from harness.processes import Process

from .load import TimedLoad, in_turns
from .servers import ports_of
from .sides import settled, wait_until_idle

# That load has a thousand clients, keys of 256 bytes, values of 1024, and a limit on its rate.
XL_CLIENTS = 999
XL_COMMAND = ["SET", "k" * 244 + "__rand_int__", "v" * 1024]
XL_RATE_MAX = 15_000

_runs = itertools.count()


def write_rates(binary: Path, folder: Path, rounds: int, seconds: float) -> list[list[float]]:
    """Sihai's rates, and etcd's."""
    with ExitStack() as stack:
        nodes = start_cluster(stack, folder / "sihai", 3, binary=binary, shards=None)
        wait_until_replicated(nodes)
        etcd = Etcd(stack, folder / "etcd")
        # So many keys that nearly every write makes a new one, as etcd's do.
        load = TimedLoad(seconds, 1, XL_COMMAND, ports_of(nodes), XL_CLIENTS, keys=10**9)
        wait = partial(wait_until_idle, [*(node.process for node in nodes), *etcd.processes])
        return in_turns(rounds, [settled(load, wait), settled(partial(_etcd_rate, etcd, folder, seconds), wait)])


def _etcd_rate(etcd: Etcd, folder: Path, seconds: float) -> float:
    """The check reports only after a minute, so this counts the revisions of a shorter time. Each put makes one."""

    def status(name: str) -> int:
        return int(json.loads(web.fetch(etcd.ports[0], "/v3/maintenance/status", "{}"))["header"][name])

    revision = partial(status, "revision")
    first, term = revision(), status("raft_term")
    check = ["check", "perf", "--load=xl", f"--prefix=/{next(_runs)}/"]
    with Process(["etcdctl", f"--endpoints={','.join(etcd.endpoints)}", *check], folder / "etcdctl.log") as client:
        client.wait_until("all clients write", lambda: revision() > first + 3 * XL_CLIENTS)
        before, begun = revision(), time.perf_counter()
        time.sleep(seconds)
        rate = (revision() - before) / (time.perf_counter() - begun)
        client.require_running()
    require(status("raft_term") == term, "etcd has held an election, so its rate says nothing: is the machine idle?")
    require(rate < 0.9 * XL_RATE_MAX, "etcd is near the rate limit of its check, so its capacity wasn't measured")
    return rate
