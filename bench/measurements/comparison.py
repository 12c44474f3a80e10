"""One node and three nodes beside all peers at once."""

import statistics
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from .load import Measure, in_turns
from .servers import Peer, balanced_cluster, ports_of, redis, sihai
from .tables import median_cell, ratio_row, table


class Comparison:
    """The running servers, and a table of Sihai's rates beside the peers'."""

    def __init__(self, stack: ExitStack, binary: Path, folder: Path, pairs: int, peers: Sequence[Peer]) -> None:
        self.one = sihai(stack, binary, folder / "sihai1", 1)
        self.three = ports_of(balanced_cluster(stack, binary, folder / "sihai3"))
        self.peers = {peer.name: [redis(stack, folder / peer.name, peer)] for peer in peers}
        self._pairs = pairs
        self._rows: list[list[str]] = []

    def add(
        self, ours: Sequence[tuple[str, float | None, Measure]], theirs: Callable[[list[int]], Measure]
    ) -> list[list[float]]:
        """Measures in turns, and adds a row for each name, target and measure of `ours`. Returns the rates of each."""
        rates = in_turns(self._pairs, [*(measure for _, _, measure in ours), *map(theirs, self.peers.values())])
        own_rates, peer_rates = rates[: len(ours)], rates[len(ours) :]
        for (name, wanted, _), own in zip(ours, own_rates, strict=True):
            cells = ratio_row(name, wanted, own, max(peer_rates, key=statistics.median)).cells()
            cells[2:3] = map(median_cell, peer_rates)
            self._rows.append(cells)
        return own_rates

    def table(self) -> list[str]:
        return table(["per second", "Sihai", *self.peers, "ratio to the faster peer", "range", "target"], self._rows)
