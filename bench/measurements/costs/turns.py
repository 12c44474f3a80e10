"""Times one case on all sides, in alternating turns with the same requests."""

import time
from collections.abc import Sequence
from functools import partial
from typing import Any

from harness.checks import Failure, expect

from . import forms
from .cases import Case
from .deployments import Deployment
from .results import Turns
from .templates import Rows, Source

# The keys whose lengths are compared before and after a case.
SAMPLED_KEYS = 4
WARM_UP_GROWTH = 16


def time_case(case: Case, form: str, source: Source, sides: Sequence[Deployment], rounds: int, turn_s: float) -> Turns:
    """The microseconds per operation in each turn. A turn takes about `turn_s` of the cheapest side and the client."""
    source.constants.update(zip(("sha", "sha2"), map(forms.digest, case.scripts), strict=False))
    if "<dump>" in case.request:
        source.constants["dump"] = sides[0].entry.call("DUMP", Rows(source, 1).variable("key")[0])
    for script in [forms.script_of(case.request)] if form == forms.SCRIPT else case.scripts:
        for side in sides:
            side.entry.call("SCRIPT", "LOAD", script)
    sizes = [_sizes(side, source) for side in sides]
    count = _warm_up(case, form, source, sides, turn_s)
    turns: Turns = {side.product.name: [] for side in sides}
    for number in range(rounds):
        # Another side begins each round, so that none always finds the caches as the same neighbour left them.
        first = number % len(sides)
        for name, (seconds, _) in _round(case, form, Rows(source, count), [*sides[first:], *sides[:first]]).items():
            turns[name].append(1e6 * seconds / count)
    for side, before in zip(sides, sizes, strict=True):
        expect(f"{side.product.name}: the data set's sizes after the case", _sizes(side, source), before)
    return turns


def _warm_up(case: Case, form: str, source: Source, sides: Sequence[Deployment], turn_s: float) -> int:
    """Runs growing rounds, and returns the number of operations for a turn.

    A short round shows mostly the cost of waking the servers, so rounds grow until they fill a good part of a turn.
    The cheapest side decides, because a snapshot may fall into another side's round.
    """
    batch, most = forms.OPERATIONS[form], source.data_set.operations_max
    # A pipeline of very slow operations may be shorter than the others.
    count = least = 2 if form == forms.PIPELINED else batch
    while True:
        seconds = min(map(sum, _round(case, form, Rows(source, count), sides).values()))
        if seconds > turn_s / 5 or count * WARM_UP_GROWTH > most:
            fitting = min(most, int(count * turn_s / seconds))
            return max(least, fitting - fitting % (batch if fitting >= batch else least))
        count *= WARM_UP_GROWTH


def _round(case: Case, form: str, rows: Rows, sides: Sequence[Deployment]) -> dict[str, tuple[float, float]]:
    """The processor seconds of each side's servers, and of the client."""
    before, batches = rows.commands(case.before), forms.batches(form, case.request, rows)
    after, seconds = rows.commands(case.after), {}
    for side in sides:
        try:
            side.loader.pour(before)
            begun = time.process_time()
            servers_s = side.timed(partial(side.clients.exchange, batches, case.tolerates))
            seconds[side.product.name] = servers_s, time.process_time() - begun
            side.loader.pour(after)
        except Failure as failure:
            raise Failure(f"{side.product.name}: {failure}") from None
    return seconds


def _sizes(side: Deployment, source: Source) -> list[Any]:
    sampled = range(min(SAMPLED_KEYS, source.keys) if source.data_set.length else 0)
    keys = Rows(source, len(sampled), {"key": sampled}).variable("key")
    return [side.entry.call("DBSIZE"), *(side.entry.call(source.data_set.length, key) for key in keys)]
