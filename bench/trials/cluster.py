"""The cluster of a trial: three nodes with a password."""

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from harness.nodes import Node, start_cluster, wait_until_balanced

PASSWORD = "password-of-a-test"


@contextlib.contextmanager
def cluster(directory: Path, settings: Mapping[str, str]) -> Iterator[list[Node]]:
    """Three nodes that all lead shards, with `settings` applied by CONFIG SET. Sentinel names the first."""
    with contextlib.ExitStack() as stack:
        nodes = start_cluster(stack, directory, 3, password=PASSWORD)
        for name, value in settings.items():
            nodes[0].ask("CONFIG", "SET", name, value)
        wait_until_balanced(nodes)
        _, port = nodes[0].ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "sihai")
        yield sorted(nodes, key=lambda node: node.port != int(port))
