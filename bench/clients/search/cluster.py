"""The cluster of each check."""

from contextlib import ExitStack

from harness.checks import wait_until
from harness.nodes import Node, start_cluster, wait_until_balanced, wait_until_replicated
from harness.ports import HOST
from harness.processes import new_directory


def three_nodes(stack: ExitStack) -> list[Node]:
    """Each has every shard and leads some, so that the loss of any causes elections."""
    nodes = start_cluster(stack, new_directory(stack), 3)
    wait_until_replicated(nodes)
    wait_until_balanced(nodes)
    return nodes


def url(node: Node) -> str:
    return f"redis://{HOST}:{node.port}"


def sentinel_url(nodes: list[Node]) -> str:
    return f"redis+sentinel://{','.join(f'{HOST}:{node.port}' for node in nodes)}/sihai"


def kill_master(nodes: list[Node]) -> None:
    """Kills the node that Sentinel's clients use, and waits until the others name a new one."""

    def master_port(node: Node) -> int | None:
        address = node.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "sihai")
        return int(address[1]) if address else None

    port = master_port(nodes[0])
    (master,) = (node for node in nodes if node.port == port)
    master.kill()
    others = [node for node in nodes if node is not master]
    wait_until("there is a new master", lambda: all(master_port(node) not in (port, None) for node in others))
