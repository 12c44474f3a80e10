"""Failures, waiting, and the selection of a script's checks."""

import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext

# Only catches a hang.
DEADLINE_S = 120


class Failure(Exception):
    """A check didn't hold, or the run can't go on. The text says why."""


def require(holds: object, fault: str) -> None:
    if not holds:
        raise Failure(fault)


def expect(what: str, actual: object, wanted: object) -> None:
    if actual != wanted:
        raise Failure(f"{what}: got {actual!r:.300}, not {wanted!r:.300}")


def wait_until(what: str, condition: Callable[[], object], timeout_s: float = 60, interval_s: float = 0.05) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"not within {timeout_s} s: {what}")
        time.sleep(interval_s)


def select(names: Iterable[str]) -> list[str]:
    """The names that contain one of the script's arguments, or all if it has none. Each argument must select one."""
    names, words = list(names), sys.argv[1:]
    for word in words:
        require(any(word in name for name in names), f"'{word}' selects none of: {', '.join(names)}")
    return [name for name in names if not words or any(word in name for word in words)]


def run_checks(
    checks: Sequence[Callable[[ExitStack], None]], around: Callable[[], AbstractContextManager[None]] = nullcontext
) -> None:
    """Runs the selected checks, each within `around` and with a stack of its own, until one fails."""
    by_name = {check.__name__: check for check in checks}
    for name in select(by_name):
        print(f"{name}: {by_name[name].__doc__}", flush=True)
        with around(), ExitStack() as stack:
            by_name[name](stack)
