"""A blocking RESP2 and RESP3 client. It never reconnects or retries, so a check sees every error."""

import socket
import threading
from collections.abc import Iterable, Sequence
from typing import Any, Self

from .checks import DEADLINE_S
from .ports import HOST

Word = str | bytes | int


class ReplyError(Exception):
    """An error reply."""

    @property
    def code(self) -> str:
        return str(self).split()[0]


def encode(*words: Word) -> bytes:
    parts = [b"*%d\r\n" % len(words)]
    for word in words:
        data = word if isinstance(word, bytes) else str(word).encode()
        parts += [b"$%d\r\n" % len(data), data, b"\r\n"]
    return b"".join(parts)


def pairs(flat: list[Any]) -> dict[Any, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


class Client:
    """Strings in replies are bytes, or with `text` they are decoded."""

    def __init__(self, port: int, *, text: bool = False, timeout_s: float = DEADLINE_S, host: str = HOST) -> None:
        self.port, self._text = port, text
        self.socket = socket.create_connection((host, port), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._input.close()
        self.socket.close()

    def __call__(self, *words: Word) -> Any:
        """The reply to a command. Raises an error reply, also one among the results of EXEC."""
        reply = self.attempt(*words)
        for item in reply if isinstance(reply, list) else [reply]:
            if isinstance(item, ReplyError):
                raise item
        return reply

    def attempt(self, *words: Word) -> Any:
        """The reply to a command, which may be a `ReplyError`."""
        self.send(*words)
        return self.read()

    def pipeline(self, commands: Iterable[Sequence[Word]]) -> None:
        """Sends all commands without waiting for replies, which it reads meanwhile. Raises the first error reply."""
        requests = [encode(*words) for words in commands]
        sender = threading.Thread(target=self.socket.sendall, args=[b"".join(requests)], daemon=True)
        sender.start()
        for _ in requests:
            if isinstance(reply := self.read(), ReplyError):
                raise reply
        sender.join()

    def send(self, *words: Word) -> None:
        self.socket.sendall(encode(*words))

    def read(self) -> Any:
        """The next reply, which may be a `ReplyError`."""
        line = self._input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server has closed the connection")
        kind, rest = line[:1], line[1:-2]
        if kind not in b"$=*~%" or rest == b"-1":
            return self.value(kind, None if kind in b"$*_" else rest)
        if kind in b"*~%":
            return self.value(kind, [self.read() for _ in range(int(rest) * (2 if kind == b"%" else 1))])
        data = self._input.read(int(rest))
        if self._input.read(2) != b"\r\n":
            raise ConnectionError("the server has closed the connection within a reply")
        return self.value(kind, data)

    def value(self, kind: bytes, content: bytes | list[Any] | None) -> Any:
        """Converts a reply, or a part of one. `kind` is the first byte of its encoding."""
        if not isinstance(content, bytes):
            return content
        if kind == b":":
            return int(content)
        if kind == b"-":
            return ReplyError(content.decode(errors="replace"))
        return content.decode() if self._text else content

    def info(self, section: str = "all") -> dict[str, str]:
        reply = self("INFO", section)
        lines = (reply if self._text else reply.decode()).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)
