"""Sihai nodes and clusters on loopback, or on the hosts of `network`. Unless a binary is given, SIHAI names it."""

import os
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from . import web
from .cgroups import Enforcer, capped
from .checks import DEADLINE_S, wait_until
from .network import Host
from .ports import free_port
from .processes import run, variable
from .servers import Server

SLOTS = 16384
# Most checks are about work that crosses shards.
SHARDS = 16


class Node(Server):
    """`sihai serve`, started but not awaited. `prefix` is a command that executes it, such as `unshare`.

    It asks for `shards`, unless the flags give a number. None leaves that to Sihai. Nodes on a `host` share the
    cluster secret beside their directories.
    """

    def __init__(
        self,
        stack: ExitStack,
        directory: Path,
        flags: Sequence[str] = (),
        *,
        binary: str | Path | None = None,
        ports: Sequence[int] = (),
        prefix: Sequence[str] = (),
        shards: int | None = SHARDS,
        host: Host | None = None,
    ) -> None:
        if shards and not any(flag.startswith("--shards") for flag in flags):
            flags = [*flags, f"--shards={shards}"]
        if host:
            secret = directory.with_name("secret")
            if not secret.exists():
                secret.write_text(os.urandom(32).hex())
            flags = [*flags, f"--bind={host.address}", f"--cluster-secret-file={secret}", "--protected-mode=no"]
        self.prefix = prefix
        self.ports = ports or [free_port() for _ in range(3)]
        port, self.peer_port, self.http_port = self.ports
        addresses = [f"--port={port}", f"--peer-port={self.peer_port}", f"--http-port={self.http_port}"]
        command = [*prefix, binary or variable("SIHAI"), "serve", f"--dir={directory}", *addresses, *flags]
        super().__init__(stack, directory, port, command, host)

    @property
    def join_flag(self) -> str:
        return f"--join={self.address}:{self.peer_port}"

    def is_ready(self) -> bool:
        return web.is_ok(self.http_port, "/readyz", self.address)


def start_cluster(
    stack: ExitStack,
    directory: Path,
    count: int,
    flags: Sequence[str] = (),
    *,
    binary: str | Path | None = None,
    password: str | None = None,
    shards: int | None = SHARDS,
    cap_bytes: int | None = None,
    enforcer: Enforcer = capped,
    timeout_s: float = DEADLINE_S,
) -> list[Node]:
    """Starts nodes in turn, in `directory/node-N`, and waits until all are ready. Each may have a memory cap."""
    directory.mkdir(parents=True, exist_ok=True)
    flags = list(flags)
    if password:
        (directory / "password").write_text(password)
        flags.append(f"--requirepass-file={directory / 'password'}")
    nodes: list[Node] = []
    for number in range(1, count + 1):
        own = [nodes[0].join_flag] if nodes else []
        prefix = enforcer(stack, cap_bytes) if cap_bytes else []
        nodes.append(Node(stack, directory / f"node-{number}", [*flags, *own], binary=binary, prefix=prefix, shards=shards))
        nodes[-1].password = password
        wait_until_ready(nodes, timeout_s)
    return nodes


def wait_until_ready(nodes: Sequence[Node], timeout_s: float = DEADLINE_S) -> None:
    for node in nodes:
        node.ready(timeout_s)


def wait_until_replicated(nodes: Sequence[Node]) -> None:
    """For at most three nodes."""

    def is_replicated() -> bool:
        return all(node.call.info()["copies_voting"] == str(len(nodes)) for node in nodes)

    wait_until("every node has every shard", is_replicated, DEADLINE_S)


def wait_until_settled(nodes: Sequence[Node]) -> None:
    """Waits until at most three nodes have every shard, and no leadership moves any more."""
    wait_until_replicated(nodes)

    def has_settled() -> bool:
        # Longer than the pause between two attempts to transfer a leadership.
        before = sum_of_terms(nodes[0])
        time.sleep(4)
        return sum_of_terms(nodes[0]) == before

    if len(nodes) > 1:
        wait_until("the leaders are balanced", has_settled, DEADLINE_S)


def sum_of_terms(node: Node) -> int:
    """It rises with every election."""
    return sum_of_metric(node, "sihai_group_term")


def sum_of_metric(node: Node, name: str) -> int:
    """The sum of an integer metric over all its labels."""
    lines = web.fetch(node.http_port, "/metrics", host=node.address).decode().splitlines()
    found = [int(line.split()[-1]) for line in lines if line.startswith((f"{name}{{", f"{name} "))]
    assert found
    return sum(found)


def wait_until_balanced(nodes: Sequence[Node]) -> None:
    """Spreads the leaders. Waits until each of three nodes leads at least a quarter of the slots, and all know it."""
    if nodes[0].ask("CONFIG", "GET", "leader-placement"):
        nodes[0].ask("CONFIG", "SET", "leader-placement", "spread")

    def is_balanced() -> bool:
        first, *others = map(slots_by_leader, nodes)
        shares = [sum(slots for slots, port in first if port == node.port) for node in nodes]
        return min(shares) >= SLOTS // 4 and all(other == first for other in others)

    wait_until("the leaderships are spread", is_balanced)


def slots_by_leader(node: Node) -> list[tuple[int, int]]:
    """The size of each range of slots, and the port of its leader, as this node knows them."""
    sizes = []
    for first, last, master, *replicas in node.ask("CLUSTER", "SLOTS"):
        # Only a leader that isn't the master has metadata.
        _, port, *_ = next((replica for replica in replicas if replica[3]), master)
        sizes.append((last - first + 1, port))
    return sizes


def simulator_binary() -> str:
    """That of the variable SIMULATOR, or else a release build of this checkout."""
    if given := os.environ.get("SIMULATOR"):
        return given
    run("cargo", "build", "--locked", "--release", "-p", "simulator", timeout_s=3600)
    return f"{os.environ.get('CARGO_TARGET_DIR', 'target')}/release/simulator"
