"""The cluster of a trial: three nodes with a password."""

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from harness.nodes import Node, start_cluster, wait_until_balanced, wait_until_ready, wait_until_replicated
from harness.ports import free_port

PASSWORD = "password-of-a-test"


class NodeWithSentinelPort(Node):
    def __init__(self, stack: contextlib.ExitStack, directory: Path, flags: list[str], shards: int) -> None:
        self.sentinel_port = free_port()
        self.password = PASSWORD
        super().__init__(stack, directory, [*flags, f"--sentinel-port={self.sentinel_port}"], shards=shards)


@contextlib.contextmanager
def cluster(
    directory: Path, settings: Mapping[str, str], shards: int, *, sentinel_ports: bool = False, in_cluster_mode: bool = False
) -> Iterator[list[Node]]:
    """Three nodes with `settings` applied by CONFIG SET. The first leads a shard, and Sentinel names it.

    For applications `in_cluster_mode`, the first is a master of the slot map instead.
    """
    with contextlib.ExitStack() as stack:
        if sentinel_ports:
            nodes = _start_with_sentinel_ports(stack, directory, shards)
        else:
            nodes = start_cluster(stack, directory, 3, password=PASSWORD, shards=shards)
        for name, value in settings.items():
            nodes[0].ask("CONFIG", "SET", name, value)
        wait_until_replicated(nodes)
        if shards > 1:
            wait_until_balanced(nodes)
        _, port = nodes[0].ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "sihai")
        if in_cluster_mode:
            port = nodes[0].ask("CLUSTER", "SLOTS")[0][2][1]
        yield sorted(nodes, key=lambda node: node.port != int(port))


def _start_with_sentinel_ports(stack: contextlib.ExitStack, directory: Path, shards: int) -> list[Node]:
    directory.mkdir(parents=True)
    (directory / "password").write_text(PASSWORD)
    nodes: list[Node] = []
    for number in (1, 2, 3):
        flags = [f"--requirepass-file={directory / 'password'}", *([nodes[0].join_flag] if nodes else [])]
        nodes.append(NodeWithSentinelPort(stack, directory / f"node-{number}", flags, shards))
        wait_until_ready(nodes)
    return nodes
