"""A cluster of three `sihai serve` processes on loopback, with a password."""

import contextlib
import http.client
import random
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import redis

from .processes import Process, wait_until

HOST = "127.0.0.1"
PASSWORD = "password-of-a-test"

# Below the ephemeral ports, so that no outgoing connection takes the port of a node that is down.
_unused_ports = random.sample(range(20000, 27000), 7000)


def free_port() -> int:
    while True:
        port = _unused_ports.pop()
        with socket.socket() as listener, contextlib.suppress(OSError):
            listener.bind((HOST, port))
            return port


class Node:
    """A running node, which keeps its ports and its directory across restarts."""

    def __init__(self, binary: str, directory: Path, flags: list[str]) -> None:
        self.port, self.peer_port, self.http_port = free_port(), free_port(), free_port()
        ports = [f"--port={self.port}", f"--peer-port={self.peer_port}", f"--http-port={self.http_port}"]
        self._command = [binary, "serve", f"--dir={directory}", *ports, *flags]
        self._log = directory.with_suffix(".log")
        self.start()

    def start(self) -> None:
        self.process = Process(self._command, self._log)

    def kill(self) -> None:
        self.process.kill()

    def call(self, *words: str | int) -> Any:
        """The raw reply to one command on a new connection. Nothing is retried."""
        connection: Any = redis.Connection(
            host=HOST, port=self.port, password=PASSWORD, protocol=2, decode_responses=True, socket_timeout=10
        )
        try:
            connection.send_command(*words)
            return connection.read_response()
        finally:
            connection.disconnect()

    def is_ready(self) -> bool:
        with contextlib.closing(http.client.HTTPConnection(HOST, self.http_port, timeout=5)) as connection:
            try:
                connection.request("GET", "/readyz")
                return connection.getresponse().status == 200
            except OSError:
                return False


def wait_until_ready(nodes: list[Node]) -> None:
    wait_until("all nodes are ready", lambda: all(node.is_ready() for node in nodes))


@contextlib.contextmanager
def cluster(binary: str, directory: Path, settings: Mapping[str, str]) -> Iterator[list[Node]]:
    """Three nodes that all lead shards, with `settings` applied by CONFIG SET. Sentinel names the first."""
    directory.mkdir()
    (directory / "password").write_text(PASSWORD)
    with contextlib.ExitStack() as stack:
        nodes: list[Node] = []
        for number in (1, 2, 3):
            flag = f"--join={HOST}:{nodes[0].peer_port}" if nodes else f"--requirepass-file={directory / 'password'}"
            nodes.append(Node(binary, directory / f"node-{number}", [flag]))
            stack.callback(nodes[-1].kill)
            wait_until_ready(nodes)
        for name, value in settings.items():
            nodes[0].call("CONFIG", "SET", name, value)
        wait_until("the leaderships are spread", lambda: _is_balanced(nodes))
        _, port = nodes[0].call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "sihai")
        yield sorted(nodes, key=lambda node: node.port != int(port))


def _is_balanced(nodes: list[Node]) -> bool:
    """Whether each node leads at least a quarter of the slots, and all know it."""
    maps = [[(last - first + 1, owner[1]) for first, last, owner, *_ in n.call("CLUSTER", "SLOTS")] for n in nodes]
    shares = [sum(slots for slots, port in maps[0] if port == node.port) for node in nodes]
    return min(shares) >= 16384 // 4 and all(other == maps[0] for other in maps)
