"""Nodes under a memory cap, and the judge of their replies and their survival.

A `Trial` starts the nodes. `Trial.send` accepts only the right reply or an OOM error, and checks each write's effect.
`Trial.judge` ends the trial with what must hold after any load.
"""

import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from harness.cgroups import Enforcer
from harness.checks import Failure, require
from harness.nodes import Node, start_cluster, wait_until_replicated
from harness.processes import Process, new_directory, variable
from harness.resp import Client, ReplyError, Word, encode

MB, MIB = 1_000_000, 1 << 20
CAP_BYTES = 400 * MIB
REPLICAS = 3
# This only catches a hang. A dead node is noticed at once.
PATIENCE_S = 60

Words = Sequence[Word]


@dataclass(frozen=True)
class Request:
    """A command and its right reply. `reply` and `effect` are values, or predicates that accept the right values."""

    words: Words
    reply: object
    # A write has a probe: a small read whose first argument is the written key. If the write is served, the probe
    # must return `effect`. If the write is refused, the probe must return what it returned before.
    probe: Words = ()
    effect: object = None


class Trial:
    """One cluster under a cap. Only the thread that runs the whole case may start or restart the nodes."""

    def __init__(self, stack: ExitStack, enforcer: Enforcer) -> None:
        self.stack, self.directory = stack, new_directory(stack)
        self.nodes: list[Node] = []
        # The highest resident memory of each node, by name, over all its starts.
        self.peak_bytes: dict[str, int] = {}
        self.served = self.refused = 0
        self._enforcer, self._cap_bytes, self._stage = enforcer, CAP_BYTES, "under the load"
        # On a busy machine, a request that waits must not time out.
        self._flags = [f"--request-timeout={PATIENCE_S}s"]
        # The last probe of each key, and its right reply.
        self._effects: dict[Word, tuple[Words, object]] = {}
        self._clients: set[Client] = set()
        self._lock = threading.Lock()

    def start(self, count: int, *flags: str, cap_bytes: int = CAP_BYTES, shards: int = 1) -> None:
        """Starts `count` nodes. The first three have every shard, and any further node has no replica."""
        self._cap_bytes = cap_bytes
        # A flag of the case replaces the default of the same name.
        names = {flag.split("=")[0] for flag in flags}
        self._flags = [*(flag for flag in self._flags if flag.split("=")[0] not in names), *flags]
        self.nodes = start_cluster(
            self.stack,
            self.directory,
            min(count, REPLICAS),
            self._flags,
            shards=shards,
            cap_bytes=cap_bytes,
            enforcer=self._enforcer,
        )
        wait_until_replicated(self.nodes)
        self.nodes[0].ask("CONFIG", "SET", "auto-balance", "no")
        self.write_small_keys()
        for number in range(REPLICAS + 1, count + 1):
            self.nodes.append(self._start_node(f"node-{number}", self.nodes[0].join_flag).ready())
        stop = threading.Event()
        watcher = threading.Thread(target=self._watch, args=[stop], daemon=True)
        watcher.start()
        self.stack.callback(watcher.join)
        self.stack.callback(stop.set)

    def write_small_keys(self) -> None:
        """Writes the keys that `judge` reads and deletes. A case that evicts keys calls this again at its end."""
        self.nodes[0].ask("MSET", "small", "value", "spare-1", "value", "spare-2", "value")

    @contextmanager
    def connect(self, node: int = 0) -> Iterator[Client]:
        """A connection to the node of that index. The connection breaks as soon as any node dies."""
        with self.nodes[node].connect(timeout_s=PATIENCE_S) as client:
            with self._lock:
                self._clients.add(client)
            try:
                yield client
            finally:
                with self._lock:
                    self._clients.remove(client)

    def ask(self, *words: Word, node: int = 0) -> Any:
        """The reply to a command that must not be refused."""
        with self.connect(node) as client:
            return client(*words)

    def send(self, *requests: Request, node: int = 0, in_multi: bool = False) -> bool:
        """Sends the requests as one pipeline, and judges their replies and effects. Returns whether all were served."""
        writes = [request for request in requests if request.probe]
        probes, commands = [write.probe for write in writes], [request.words for request in requests]
        with self.connect(node) as client:
            before = iter(exchange(client, probes))
            replies = transact(client, commands) if in_multi else exchange(client, commands)
            after = iter(exchange(client, probes))
        for request, reply in zip(requests, replies, strict=True):
            name, is_refused = request.words[0], is_oom(reply)
            if not is_refused:
                require_right(f"the reply to {name!s}", reply, request.reply)
            if request.probe:
                unchanged = next(before)
                effect = unchanged if is_refused else request.effect
                require_right(f"the effect of a {'refused' if is_refused else 'served'} {name!s}", next(after), effect)
                self._effects[request.probe[1]] = request.probe, effect
        refused = sum(map(is_oom, replies))
        with self._lock:
            self.served += len(replies) - refused
            self.refused += refused
        return not refused

    def send_until_refused(self, requests: Iterable[Request], node: int = 0) -> bool:
        """Sends the requests one by one, and stops at a refusal. Returns whether all were served."""
        return all(self.send(request, node=node) for request in requests)

    def prepare(self, requests: Iterable[Request]) -> None:
        """Sends requests that must be served, because the case would test nothing without their data."""
        if not self.send_until_refused(requests):
            raise Failure("the case's data was refused")

    def delete(self, *keys: str, node: int = 0) -> None:
        """Deletes the keys. A deletion must never be refused."""
        self.ask("DEL", *keys, node=node)
        for key in keys:
            self._effects.pop(key, None)

    def run_subcommand(self, *words: str, prefix: Sequence[str] = ()) -> None:
        """Runs a subcommand of `sihai` against the first node. The subcommand must succeed."""
        address = f"--addr={self.nodes[0].address}:{self.nodes[0].port}"
        with Process([*prefix, variable("SIHAI"), *words, address], self.directory / f"{words[0]}.log") as process:
            self.nodes[0].process.wait_until(f"{words[0]} ends", lambda: not process.is_running(), PATIENCE_S)
            require(process.child.returncode == 0, ending(process))

    def restart(self, cap_bytes: int | None = None) -> None:
        """Kills all nodes, and starts them again under the same cap, or from now on under `cap_bytes`."""
        with self._lock:
            require(not self._dead(), "a node has died")
            self._cap_bytes, self._stage = cap_bytes or self._cap_bytes, "after a restart"
            for node in self.nodes:
                node.kill()
            self.nodes = [self._start_node(node.directory.name, ports=node.ports) for node in self.nodes]
        deadline = time.monotonic() + PATIENCE_S
        while not all(node.is_ready() for node in self.nodes):
            require(not self._dead() and time.monotonic() < deadline, "the nodes don't become ready")
            time.sleep(0.05)

    @contextmanager
    def last_node_down(self, cap_bytes: int) -> Iterator[None]:
        """Kills the last node, and starts it again afterwards under a cap of its own. It may not become ready."""
        with self._lock:
            node = self.nodes.pop()
            node.kill()
        yield
        with self._lock:
            usual, self._cap_bytes = self._cap_bytes, cap_bytes
            self.nodes.append(self._start_node(node.directory.name, ports=node.ports))
            self._cap_bytes = usual

    def judge(self) -> None:
        """Checks that every node serves and has the right data, both before and after a restart under the same cap."""
        self._require_service("spare-1")
        self.restart()
        self._require_service("spare-2")

    def explain(self, error: Exception) -> str:
        """The reason of a failure, in one line. A node's death takes precedence over the error that it has caused."""
        # A dying node's sockets close a moment before its exit status is known.
        time.sleep(0.5)
        if dead := self._dead():
            return f"{self._stage}, {ending(dead[0].process)}, and {len(dead)} of {len(self.nodes)} nodes are down"
        lines = [line for node in self.nodes for line in node.process.output().splitlines() if "disconnect" in line]
        return f"{self._stage}, {str(error).splitlines()[0]}" + "".join(f" (logged: {line})" for line in lines[-1:])

    def _require_service(self, spare_key: str) -> None:
        for node in range(len(self.nodes)):
            require_right("a small GET", self.ask("GET", "small", node=node), b"value")
        require_right("a small DEL", self.ask("DEL", spare_key), 1)
        with self.connect() as client:
            replies = exchange(client, [probe for probe, _ in self._effects.values()])
        for (probe, effect), reply in zip(self._effects.values(), replies, strict=True):
            require_right(f"the reply to {probe}", reply, effect)
        require(not self._dead(), "a node has died")

    def _start_node(self, name: str, *flags: str, ports: Sequence[int] = ()) -> Node:
        prefix = self._enforcer(self.stack, self._cap_bytes)
        return Node(self.stack, self.directory / name, [*self._flags, *flags], ports=ports, prefix=prefix, shards=None)

    def _dead(self) -> list[Node]:
        return [node for node in self.nodes if not node.process.is_running()]

    def _watch(self, stop: threading.Event) -> None:
        """Samples the nodes' memory. Once a node has died, it breaks all connections, so that no client waits."""
        while not stop.wait(0.02):
            with self._lock:
                for node in self.nodes:
                    with suppress(OSError):
                        name, peak = node.directory.name, node.process.peak_resident_bytes()
                        self.peak_bytes[name] = max(self.peak_bytes.get(name, 0), peak)
                for client in self._clients if self._dead() else ():
                    with suppress(OSError):
                        client.socket.shutdown(socket.SHUT_RDWR)


Case = Callable[[Trial], None]


def in_parallel(count: int, client: Callable[[int], object]) -> None:
    """Runs `count` clients at once, each with its number, and raises the error of the first one that has failed."""
    with ThreadPoolExecutor(count) as pool:
        list(pool.map(client, range(count)))


def exchange(client: Client, commands: Sequence[Words]) -> list[Any]:
    """The replies to a pipeline, errors included. The replies are read while the commands are still being sent."""

    def send() -> None:
        # The reader reports a broken connection.
        with suppress(OSError):
            client.socket.sendall(b"".join(encode(*words) for words in commands))

    sender = threading.Thread(target=send, daemon=True)
    sender.start()
    replies = [client.read() for _ in commands]
    sender.join()
    return replies


def transact(client: Client, commands: Sequence[Words]) -> list[Any]:
    """Each command's result in a transaction. If the whole transaction fails, each result is the first error."""
    *queued, results = exchange(client, [["MULTI"], *commands, ["EXEC"]])
    if isinstance(results, list):
        return results
    return [next((reply for reply in queued if isinstance(reply, ReplyError)), results)] * len(commands)


def is_oom(reply: object) -> bool:
    return isinstance(reply, ReplyError) and (reply.code == "OOM" or "because of: OOM " in str(reply))


def require_right(what: str, reply: object, right: object) -> None:
    if isinstance(reply, ReplyError) or not (right(reply) if callable(right) else reply == right):
        raise Failure(f"{what} is wrong: {reply!r:.200}")


def ending(process: Process) -> str:
    """How a process has ended. The kernel ends a process at a cgroup's limit with SIGKILL, which leaves no message."""
    if process.child.returncode == -9:
        return f"{process.log.stem} was killed"
    lines = process.output().splitlines()
    # A backtrace may follow the message about a failed allocation.
    message = next((line for line in lines if "memory allocation of" in line), "".join(lines[-1:]))
    return f"{process.log.stem} exited with {process.child.returncode} ({message:.200})"
