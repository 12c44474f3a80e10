"""Empty BullMQ jobs that are added and completed, with bench/bullmq/jobs.js."""

from argparse import Namespace
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.checks import DEADLINE_S
from harness.processes import run

from . import npm
from .comparison import Comparison
from .load import Measure
from .servers import Peer, call
from .tables import say


class BullMq:
    """An installation of the program in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.version = npm.install("bullmq", folder, "bullmq")

    def rate(self, seconds: float, ports: Sequence[int]) -> float:
        """Empties the server first."""
        call(ports[0], "FLUSHALL")
        words = map(str, [seconds, *ports])
        return float(run("node", self._folder / "jobs.js", *words, timeout_s=seconds + DEADLINE_S))


def of_bullmq(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\nBullMQ")
    bullmq = BullMq(folder / "bullmq")

    def load(ports: list[int]) -> Measure:
        return partial(bullmq.rate, options.seconds, ports)

    with ExitStack() as stack:
        sides = Comparison(stack, binary, folder, options.pairs, peers)
        cases = [
            ("one node", 0.8, load(sides.one)),
            ("three nodes, workers through one node", 0.4, load(sides.three[:1])),
            ("three nodes, one worker on each node", 0.4, load(sides.three)),
        ]
        sides.add(cases, load)
    note = (
        f"Empty jobs on one queue of BullMQ {bullmq.version} with the default prefix. One Node.js process runs the "
        "producers and three workers with a concurrency of 20 each."
    )
    return ["## BullMQ", "", *sides.table(), "", note, ""]
