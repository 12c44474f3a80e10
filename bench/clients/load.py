"""The settings and the loop of the Python applications. harness/history.py describes their reports."""

import os
import time
from collections.abc import Callable

NODES = [("127.0.0.1", int(port)) for port in os.environ["PORTS"].split(",")]
PASSWORD = os.environ["PASSWORD"]
ROUNDS = 10_000


def key(number: int) -> str:
    return f"{os.environ['NAME']}:{number % int(os.environ['LISTS'])}"


def report(kind: str, number: int, error: Exception | None = None) -> None:
    text = f"{type(error).__name__}: {error}".replace("\n", " ") if error else ""
    # One write, so that lines don't interleave, and past sys.stdout, which Celery redirects.
    os.write(1, f"@ {time.time():.3f} {kind} {number} {text}\n".encode())


def repeat(write: Callable[[int], object], pause_s: float = 0.025) -> None:
    """Goes on after any error, and leaves reconnecting to the library."""
    for number in range(ROUNDS):
        try:
            write(number)
            report("ok", number)
        except Exception as error:  # noqa: BLE001
            report("error", number, error)
        time.sleep(pause_s)
