"""Clients that go on while nodes fail."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from .checks import require
from .resp import ReplyError

# Only catches a hang.
DEADLINE_SECONDS = 600


def retry(attempt: Callable[..., Any]) -> Any:
    """Repeats what is safe to repeat, while nodes start or elect leaders."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        try:
            return attempt()
        except (OSError, ReplyError) as error:
            is_final = isinstance(error, ReplyError) and str(error).startswith("ERR")
            require(not is_final and time.monotonic() < deadline, str(error))
            time.sleep(0.05)


@contextmanager
def in_background(count: int, step: Callable[[], object]) -> Iterator[None]:
    """Repeats `step` on that many threads meanwhile."""
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(0.002):
            step()

    threads = [threading.Thread(target=run, daemon=True) for _ in range(count)]
    for thread in threads:
        thread.start()
    try:
        yield
        require(all(thread.is_alive() for thread in threads), "a client has stopped; it says why above")
    finally:
        stop.set()
        for thread in threads:
            thread.join()
