"""The loads and the data of `--report` and `--against`, and the deployments that take them in turns."""

import hashlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from harness.checks import expect
from harness.processes import Process
from harness.servers import Server

from .load import COUNT_SCRIPT
from .servers import KEYS, command_file, pipe

T = TypeVar("T")

KEY = "key:__rand_int__"
# 64 bytes without a pattern.
VALUE = hashlib.sha256().hexdigest()
SET, GET = ["SET", KEY, VALUE], ["GET", KEY]
# The command and the pipeline of each load.
SINGLE_KEY_LOADS = {
    "SET": (SET, 1),
    "SET, pipelines of 16": (SET, 16),
    "GET": (GET, 1),
    "GET, pipelines of 16": (GET, 16),
    "script": (COUNT_SCRIPT, 1),
    "script, pipelines of 16": (COUNT_SCRIPT, 16),
}
LOADS = SINGLE_KEY_LOADS | {
    "MGET of 10 keys": (["MGET", *[KEY] * 10], 1),
    "MSET of 10 keys": (["MSET", *[KEY, VALUE] * 10], 1),
}


@dataclass
class Side:
    """The servers of one deployment. `entry` is the one that clients use: the first, unless `choose` says otherwise."""

    name: str
    servers: Sequence[Server]
    choose: Callable[[], Server] | None = None

    @property
    def entry(self) -> Server:
        return self.choose() if self.choose else self.servers[0]

    def settled(self, measure: Callable[[], T]) -> Callable[[], T]:
        return settled(measure, self.wait_until_idle)

    def wait_until_idle(self) -> None:
        wait_until_idle([server.process for server in self.servers])


def key_count(quick: bool) -> int:
    return KEYS // 100 if quick else KEYS


def load_keys(sides: Sequence[Side], keys: int) -> None:
    """Writes every key that a load can name."""
    with command_file(("SET", f"key:{number:012}", VALUE) for number in range(keys)) as commands:
        for side in sides:
            pipe(side.entry.port, commands)
            expect(f"the keys of {side.name}", side.entry.ask("DBSIZE"), keys)
            side.wait_until_idle()


def settled(measure: Callable[[], T], wait: Callable[[], None]) -> Callable[[], T]:
    """A measure that leaves no snapshot, log rewrite or lagging replica to slow down the next side."""

    def run() -> T:
        result = measure()
        wait()
        return result

    return run


def wait_until_idle(processes: Sequence[Process], timeout_s: float = 3) -> None:
    """Until they use at most one clock tick in 60 ms, or for `timeout_s`."""
    deadline, used = time.monotonic() + timeout_s, sum(process.cpu_seconds() for process in processes)
    while time.monotonic() < deadline:
        time.sleep(0.06)
        before, used = used, sum(process.cpu_seconds() for process in processes)
        if used - before < 0.015:
            return
