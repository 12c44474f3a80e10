"""The cluster of a trial: three nodes with a password."""

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from harness.nodes import Node, start_cluster, wait_until_balanced, wait_until_replicated

PASSWORD = "password-of-a-test"


@contextlib.contextmanager
def cluster(directory: Path, settings: Mapping[str, str], shards: int) -> Iterator[list[Node]]:
    """Three nodes with `settings` applied by CONFIG SET. The first leads a shard, and Sentinel names it."""
    with contextlib.ExitStack() as stack:
        nodes = start_cluster(stack, directory, 3, password=PASSWORD, shards=shards)
        for name, value in settings.items():
            nodes[0].ask("CONFIG", "SET", name, value)
        wait_until_replicated(nodes)
        if shards > 1:
            wait_until_balanced(nodes)
        _, port = nodes[0].ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "sihai")
        yield sorted(nodes, key=lambda node: node.port != int(port))
