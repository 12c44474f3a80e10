"""The ratios to the cheaper peer, and their tables, with the worst ratio first."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from ..tables import Ratio, table
from .deployments import BASELINE, SIHAI

# Each side's figure in each round.
Turns = dict[str, list[float]]

THRESHOLDS = (1.25, 1.5)
# An abridged table has this many of the worst rows, and as many of the best.
EXTREMES = 15


@dataclass(frozen=True)
class Result:
    name: str
    turns: Turns

    @property
    def peer(self) -> str | None:
        """The peer with the lowest median, if any has the operation."""
        peers = [side for side in self.turns if side not in (SIHAI, BASELINE)]
        return min(peers, key=lambda side: statistics.median(self.turns[side]), default=None)

    def ratio(self, side: str = SIHAI) -> Ratio | None:
        return Ratio(self.turns[side], self.turns[self.peer]) if self.peer and side in self.turns else None

    def figure(self, side: str | None) -> str:
        return f"{statistics.median(self.turns[side]):,.2f}" if side and side in self.turns else ""


def summary(results: Sequence[Result], side: str) -> str:
    ratios = [ratio.median for result in results if (ratio := result.ratio(side))]
    if not ratios:
        return f"{side}: no row has a peer."
    counts = " and ".join(f"{sum(ratio > limit for ratio in ratios)} above {limit}" for limit in THRESHOLDS)
    return f"{side} ÷ peer: the geometric mean of {len(ratios)} ratios is **{statistics.geometric_mean(ratios):.2f}**, with {counts}."


def tables(unit: str, results: Sequence[Result], is_published: bool = False) -> list[str]:
    """A published table has only the extremes, and follows the page's rule for rounds that disagree."""
    sides = [side for side in (SIHAI, BASELINE) if any(side in result.turns for result in results)]
    medians = [(ratio.median, result) for result in results if (ratio := result.ratio())]
    rows = [_cells(result, sides, is_published) for _, result in sorted(medians, key=lambda pair: -pair[0])]
    head = [unit, *sides, "cheaper peer", "which", *(f"{side} ÷ peer" for side in sides)]
    if is_published and len(rows) > 2 * EXTREMES:
        rows[EXTREMES:-EXTREMES] = [[f"*{len(rows) - 2 * EXTREMES} rows between*", *[""] * (len(head) - 1)]]
    lines = [*(f"- {summary(results, side)}" for side in sides), "", *table(head, rows), ""] if rows else []
    if alone := [[result.name, *map(result.figure, sides)] for result in results if not result.peer]:
        if is_published and len(alone) > EXTREMES:
            return [*lines, f"The peers have no equivalent of {len(alone)} more rows.", ""]
        lines += ["The peers, as installed, have no equivalent of these:", "", *table([unit, *sides], alone), ""]
    return lines


def _cells(result: Result, sides: Sequence[str], is_published: bool) -> list[str]:
    def cell(ratio: Ratio | None) -> str:
        if not ratio:
            return ""
        if len(result.turns[SIHAI]) == 1:
            return f"**{ratio.median:.2f}**"
        return str(ratio) if is_published else ratio.median_and_range

    figures = [result.figure(side) for side in (*sides, result.peer)]
    return [result.name, *figures, str(result.peer), *(cell(result.ratio(side)) for side in sides)]
