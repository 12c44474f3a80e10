"""Clients that send prebuilt requests, for loads that redis-benchmark can't generate. They parse no reply while timed."""

import itertools
import select
import socket
import struct
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Generic, NamedTuple, TypeVar

from harness.checks import DEADLINE_S, Failure, require
from harness.resp import Client

from .tables import median_cell

Q = TypeVar("Q")

READ_BYTES = 16_384
# HSET's reply for fewer than ten fields.
DIGIT_REPLY_BYTES = len(b":0\r\n")


class Turn(NamedTuple):
    """Requests per second, and the processor time of whoever answers them, per request."""

    rate: float
    processor_us: float


def rates(turns: Sequence[Turn]) -> list[float]:
    return [turn.rate for turn in turns]


def turn_cells(turns: Sequence[Turn]) -> list[str]:
    return [median_cell(rates(turns)), median_cell((turn.processor_us for turn in turns), 1)]


def send_all(port: int, commands: Sequence[bytes], clients: int, pipeline: int, reply_bytes: int = DIGIT_REPLY_BYTES) -> float:
    """The seconds that `commands` take. Each reply must have that length, and no hyphen."""
    require(len(commands) % pipeline == 0, "the commands don't fill their pipelines")
    batches = iter([b"".join(commands[at : at + pipeline]) for at in range(0, len(commands), pipeline)])
    batch_bytes = pipeline * reply_bytes
    with ExitStack() as stack:
        poller = stack.enter_context(select.epoll())
        sockets: dict[int, socket.socket] = {}
        for _ in range(clients):
            connection = stack.enter_context(Client(port)).socket
            # With a timeout, Python polls before every call.
            connection.settimeout(None)
            poller.register(connection, select.EPOLLIN)
            sockets[connection.fileno()] = connection
        begun = time.perf_counter()
        awaited: dict[int, int] = {}
        for (number, connection), first in zip(sockets.items(), batches, strict=False):
            connection.sendall(first)
            awaited[number] = batch_bytes
        while awaited:
            ready = poller.poll(DEADLINE_S)
            require(ready, f"no command was answered within {DEADLINE_S} s")
            for number, _ in ready:
                data = sockets[number].recv(READ_BYTES)
                if not data or b"-" in data:
                    raise Failure(f"a command failed: {data[:300]!r}")
                awaited[number] -= len(data)
                if awaited[number] > 0:
                    continue
                if batch := next(batches, None):
                    sockets[number].sendall(batch)
                    awaited[number] = batch_bytes
                else:
                    del awaited[number]
        return time.perf_counter() - begun


class Searcher:
    """One connection that sends one `FT.SEARCH … NOCONTENT` at a time."""

    def __init__(self, stack: ExitStack, port: int) -> None:
        self._socket = stack.enter_context(Client(port)).socket
        # The kernel's timeout, in place of Python's, which costs a poll before every call.
        self._socket.settimeout(None)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", DEADLINE_S, 0))

    def __call__(self, request: bytes) -> bytes:
        """The unparsed reply. A PING is allowed too."""
        self._socket.sendall(request)
        reply = b""
        while data := self._socket.recv(READ_BYTES):
            reply += data
            if not reply.endswith(b"\n"):
                continue
            if reply.startswith(b"-"):
                raise Failure(f"a search failed: {reply[:300]!r}")
            # An array of N has two lines for its length and the total, and two for each key.
            if reply.startswith(b"+") or reply.count(b"\n") == 2 * int(reply[1 : reply.index(b"\r")]):
                return reply
        raise Failure("the server has closed the connection")


def found(reply: bytes) -> list[int]:
    """The numbers of the keys in a `Searcher`'s reply. A key is `PREFIX:NUMBER`."""
    return [int(key.partition(b":")[2]) for key in reply.split(b"\r\n")[3::2]]


class TimedQueries(Generic[Q]):
    """Turns of `seconds` in which `answer` gets one query at a time. Each turn goes on where the last has stopped."""

    def __init__(
        self, seconds: float, answer: Callable[[Q], object], queries: Sequence[Q], cpu_seconds: Callable[[], float]
    ) -> None:
        self._answer, self._queries, self._cpu_seconds = answer, itertools.cycle(queries), cpu_seconds
        self._seconds = seconds
        self._run(min(seconds, 0.15))

    def __call__(self) -> Turn:
        return self._run(self._seconds)

    def _run(self, seconds: float) -> Turn:
        before, count, elapsed = self._cpu_seconds(), 0, 0.0
        begun = time.perf_counter()
        while elapsed < seconds:
            self._answer(next(self._queries))
            count += 1
            elapsed = time.perf_counter() - begun
        return Turn(count / elapsed, 1e6 * (self._cpu_seconds() - before) / count)
