"""Steps that the cases of `system-tests/memory` share."""

import operator
import time
from collections.abc import Callable
from typing import TypeVar

from harness.checks import Failure, wait_until
from harness.nodes import sum_of_metric

from . import recipes
from .recipes import OK, PIECE
from .survival import (
    CAP_BYTES,
    PATIENCE_S,
    Case,
    Request,
    Trial,
)

T = TypeVar("T")


def then_snapshot(case: Case, trial: Trial) -> None:
    """Runs the case, and makes the judge's restart load a snapshot.

    Untouched zeros and shared copies take no memory at first, but they do once a node has loaded them from a snapshot.
    """
    case(trial)

    def snapshots() -> list[int]:
        return [sum_of_metric(node, "sihai_snapshots_taken_total") for node in trial.nodes]

    def log_more() -> bool:
        # A long log causes a snapshot. Even a full node accepts a deletion, and logs its long key names.
        trial.ask("DEL", *[PIECE] * 4)
        return all(map(operator.gt, snapshots(), before))

    before = snapshots()
    wait_until("every node takes a snapshot", log_more, PATIENCE_S, interval_s=0.01)


def settled(measure: Callable[[], T], interval_s: float) -> T:
    """The result of `measure`, once it has stayed the same for that long."""
    deadline, previous = time.monotonic() + PATIENCE_S, measure()
    while time.monotonic() < deadline:
        time.sleep(interval_s)
        if (current := measure()) == previous:
            return current
        previous = current
    raise Failure(f"a measurement keeps changing: {previous!r:.200}")


def fill(trial: Trial, value_bytes: int) -> list[list[str]]:
    """Writes values of one size until the node refuses more. Returns the keys of each MSET that was served."""
    value, batches = b"v" * value_bytes, list[list[str]]()
    for batch in recipes.pieces(2 * CAP_BYTES):
        keys = [f"{value_bytes}:{batch}:{number}" for number in range(len(PIECE) // value_bytes)]
        words = [word for key in keys for word in (key, value)]
        if not trial.send(Request(["MSET", *words], OK, ["EXISTS", keys[0], keys[-1]], 2)):
            return batches
        batches.append(keys)
    raise Failure("the node has accepted twice its cap")


def send_to_own_node(trial: Trial, request: Request, client: int) -> None:
    trial.send(request, node=client % len(trial.nodes))
