"""The client of the timed turns. It sends prebuilt batches, and checks each reply without building its value."""

import select
import socket
import struct
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from typing import NamedTuple

from harness.checks import DEADLINE_S, Failure, require
from harness.resp import Client

from .cases import NOTHING

READ_BYTES = 65_536
POURED_COMMANDS_MAX, POURED_BYTES_MAX = 4000, 2**19
BULK, ARRAY, INTEGER, ERROR = b"$*:-"


class Batch(NamedTuple):
    data: bytes
    replies: int


class Replies:
    """Finds the end of `count` RESP2 replies. `fault` is the first error, or the first empty reply not tolerated."""

    def __init__(self, count: int, tolerates: str) -> None:
        self.fault = b""
        self._awaited, self._tolerated = count, tolerates.encode()
        self._partial_line, self._bulk_bytes_left = b"", 0

    def feed(self, data: bytes) -> bool:
        """Returns whether the replies are complete."""
        data, at, awaited = self._partial_line + data, self._bulk_bytes_left, self._awaited
        find = data.find
        while awaited and (end := find(b"\n", at)) >= 0:
            kind, start, at = data[at], at, end + 1
            awaited -= 1
            if kind == BULK:
                if (length := int(data[start + 1 : end])) >= 0:
                    at += length + 2
                    continue
            elif kind == ARRAY:
                if (length := int(data[start + 1 : end])) > 0:
                    awaited += length
                    continue
            elif kind != ERROR and (kind != INTEGER or data[start + 1] not in b"0-"):
                continue
            if kind not in self._tolerated:
                self.fault = self.fault or data[start : end - 1]
        self._awaited, self._partial_line, self._bulk_bytes_left = awaited, data[at:], max(0, at - len(data))
        return not awaited and not self._bulk_bytes_left


class Connections:
    """Connections to one database of one server."""

    def __init__(self, stack: ExitStack, port: int, count: int, database: int = 0) -> None:
        self._poller = stack.enter_context(select.epoll())
        self._sockets: dict[int, socket.socket] = {}
        for _ in range(count):
            client = stack.enter_context(Client(port))
            client("SELECT", database)
            # The kernel's timeout replaces Python's, which costs a poll before every call.
            client.socket.settimeout(None)
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", DEADLINE_S, 0))
            self._poller.register(client.socket, select.EPOLLIN)
            self._sockets[client.socket.fileno()] = client.socket

    def exchange(self, batches: Iterable[Batch], tolerates: str = "") -> None:
        """Gives each connection one batch at a time. A wrong reply fails only after all replies have been read."""
        unsent, fault = iter(batches), b""
        awaited: dict[int, Replies] = {}

        def send_next(number: int) -> None:
            if batch := next(unsent, None):
                self._sockets[number].sendall(batch.data)
                awaited[number] = Replies(batch.replies, tolerates)

        for number in self._sockets:
            send_next(number)
        while awaited:
            ready = self._poller.poll(DEADLINE_S)
            require(ready, f"no request was answered within {DEADLINE_S} s")
            for number, _ in ready:
                data = self._sockets[number].recv(READ_BYTES)
                if not data or number not in awaited:
                    raise Failure(f"the server has closed a connection, or sent too much: {data[:200]!r}")
                if awaited[number].feed(data):
                    replies = awaited.pop(number)
                    fault = fault or replies.fault
                    send_next(number)
        require(not fault, f"a reply was {fault[:200].decode(errors='replace')}")

    def send_each(self, requests: Sequence[bytes]) -> None:
        """Sends one request on each connection. A later `exchange` of batches without data reads the replies."""
        for connection, request in zip(self._sockets.values(), requests, strict=True):
            connection.sendall(request)

    def pour(self, commands: Sequence[bytes]) -> None:
        """Sends untimed commands in long pipelines. Only an error fails. One connection keeps their order."""
        if commands:
            size = max(1, min(POURED_COMMANDS_MAX, POURED_BYTES_MAX * len(commands) // sum(map(len, commands))))
            groups = (commands[at : at + size] for at in range(0, len(commands), size))
            self.exchange((Batch(b"".join(group), len(group)) for group in groups), NOTHING)
