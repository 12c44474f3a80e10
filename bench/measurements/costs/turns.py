"""Times one case on all sides, in alternating turns with the same requests."""

import time
from collections.abc import Sequence
from typing import Any

from harness.checks import Failure, expect

from . import forms
from .cases import Case
from .deployments import Deployment
from .results import Turns
from .templates import Rows, Source

# The keys whose lengths are compared before and after a case.
SAMPLED_KEYS = 4
TRIAL_GROWTH = 16


def time_case(case: Case, form: str, source: Source, sides: Sequence[Deployment], rounds: int, turn_s: float) -> Turns:
    """The microseconds per operation in each turn. The last side's turn takes about `turn_s` for each server."""
    source.constants.update(zip(("sha", "sha2"), map(forms.digest, case.scripts), strict=False))
    if "<dump>" in case.request:
        source.constants["dump"] = sides[0].entry.call("DUMP", Rows(source, 1).variable("key")[0])
    for script in [forms.script_of(case.request)] if form == forms.SCRIPT else case.scripts:
        for side in sides:
            side.entry.call("SCRIPT", "LOAD", script)
    sizes = [_sizes(side, source) for side in sides]
    count = _turn_length(case, form, source, sides[-1], turn_s * len(sides[-1].servers))
    turns: Turns = {side.product.name: [] for side in sides}
    for number in range(rounds):
        # Another side begins each round, so that none always finds the caches as the same neighbour left them.
        first = number % len(sides)
        for name, (seconds, _) in _round(case, form, Rows(source, count), [*sides[first:], *sides[:first]]).items():
            turns[name].append(1e6 * seconds / count)
    for side, before in zip(sides, sizes, strict=True):
        expect(f"{side.product.name}: the data set's sizes after the case", _sizes(side, source), before)
    return turns


def _turn_length(case: Case, form: str, source: Source, side: Deployment, turn_s: float) -> int:
    """The number of operations that take `turn_s` on one side.

    A short trial shows mostly the cost of waking the servers, so trials grow until they fill a good part of a turn.
    A trial that seems long enough is repeated, because a log rewrite may have fallen into it.
    """

    def trial_seconds() -> float:
        return sum(_round(case, form, Rows(source, count), [side])[side.product.name])

    batch, most = forms.OPERATIONS[form], source.data_set.operations_max
    # A pipeline of very slow operations may be shorter than the others.
    count = least = 2 if form == forms.PIPELINED else batch
    while True:
        if (seconds := trial_seconds()) > turn_s / 5:
            seconds = min(seconds, trial_seconds())
        if seconds > turn_s / 5 or count * TRIAL_GROWTH > most:
            fitting = min(most, int(count * turn_s / seconds))
            return max(least, fitting - fitting % (batch if fitting >= batch else least))
        count *= TRIAL_GROWTH


def _round(case: Case, form: str, rows: Rows, sides: Sequence[Deployment]) -> dict[str, tuple[float, float]]:
    """The processor seconds of each side's servers, and of the client."""
    before, batches = rows.commands(case.before), forms.batches(form, case.request, rows)
    after, seconds = rows.commands(case.after), {}
    for side in sides:
        try:
            side.loader.pour(before)
            servers_s, client_s = side.settle_replicas(), time.process_time()
            side.clients.exchange(batches, case.tolerates)
            client_s = time.process_time() - client_s
            seconds[side.product.name] = side.settle_replicas() - servers_s, client_s
            side.loader.pour(after)
        except Failure as failure:
            raise Failure(f"{side.product.name}: {failure}") from None
    return seconds


def _sizes(side: Deployment, source: Source) -> list[Any]:
    sampled = range(min(SAMPLED_KEYS, source.keys) if source.data_set.length else 0)
    keys = Rows(source, len(sampled), {"key": sampled}).variable("key")
    return [side.entry.call("DBSIZE"), *(side.entry.call(source.data_set.length, key) for key in keys)]
