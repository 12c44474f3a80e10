"""Parses what an application of bench/clients has reported, and finds when it recovered.

A report is a line `@ UNIX_SECONDS KIND NUMBER [TEXT]`. KIND is `ok` or `error` for a write or the submission of a job,
and `done` for a job that a worker has run. Other lines are the library's own log.
"""

import itertools
import math
import re
from typing import NamedTuple

# An application that completes nothing for longer than this is stalled.
STALL_S = 1.0


class Event(NamedTuple):
    time: float
    number: int
    text: str


def events(output: str, kind: str) -> list[Event]:
    found = re.findall(rf"^@ ([\d.]+) {kind} (\d+) ?(.*)\n", output, re.MULTILINE)
    return sorted(Event(float(time), int(number), text) for time, number, text in found)


def longest_pause(successes: list[float], start: float, end: float) -> float:
    """
    >>> longest_pause([1, 2, 5], 0, 6), longest_pause([1], 0, 6)
    (3, 5)
    """
    return max(after - before for before, after in _pauses(successes, start, end))


def recovery(successes: list[float], errors: list[float], start: float, end: float) -> float:
    """The time from `start` to the success after which there is no error and no stall; infinite if there is none.

    >>> steady = [n / 4 for n in range(40)]
    >>> recovery([t for t in steady if not 0.5 < t < 1.25], [], 0, 10)  # a short wait for an election
    1.25
    >>> recovery(steady, [1.1, 7.1], 0, 10)  # other shards succeed between the errors
    7.25
    >>> recovery([t for t in steady if not 4 < t < 6], [], 0, 10)  # a relapse
    6.0
    >>> recovery(steady[:20], [], 0, 10), recovery(steady, [9.1], 0, 10), recovery([], [], 0, 10)
    (inf, inf, inf)
    """
    pauses = _pauses(successes, start, end)
    last_error = max((time for time in errors if time < end), default=-math.inf)
    # The fault's own pause counts however short it is.
    _, recovered = max((pause for pause in pauses if pause[0] < start + STALL_S), key=lambda pause: pause[1] - pause[0])
    for before, after in pauses:
        if after - before > STALL_S or before <= last_error:
            recovered = max(recovered, after)
    return recovered - start if recovered < end - 2 * STALL_S else math.inf


def _pauses(successes: list[float], start: float, end: float) -> list[tuple[float, float]]:
    return list(itertools.pairwise([start, *(time for time in successes if start < time < end), end]))
