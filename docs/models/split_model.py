"""Checks that a split loses no data, in every order of its steps on three nodes (docs/decisions/0046-splits.md).

The upper half of a shard is on a node's disk as its parent's snapshot and log, or as a snapshot of the child.
"""

import sys
from collections import deque
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

NODES = 3
MAJORITY = 2


class Rule(Enum):
    """A rule that a mutation removes."""

    DURABLE_ENTRY = "a replica applies a split only once the entry is on its own disk"
    CHILD_SNAPSHOT = "a parent takes no snapshot before its local child has one"
    NO_INSTALL = "a parent installs no snapshot before its local child has one"
    FINISHED = "a parent takes no snapshot before the catalog has finished the split"
    CHILD_COMMIT = "the catalog finishes a split only after the child has committed an entry"


class Write(Enum):
    """How far a record has come."""

    NONE = 0
    QUEUED = 1
    DURABLE = 2


class Node(NamedTuple):
    """One node's two replicas."""

    entry: Write = Write.NONE
    is_applied: bool = False
    # The parent's snapshot is past the split, so it lacks the upper half.
    is_compacted: bool = False
    # The record that creates the child.
    child: Write = Write.NONE
    child_has_snapshot: bool = False

    def has_upper_half(self) -> bool:
        """Whether a restart would find the keys that the child takes."""
        return self.child_has_snapshot or not self.is_compacted

    def child_depends(self) -> bool:
        """Whether there is a child without a snapshot."""
        return self.child != Write.NONE and not self.child_has_snapshot


class State(NamedTuple):
    """The cluster."""

    nodes: tuple[Node, ...] = (Node(),) * NODES
    is_committed: bool = False
    is_finished: bool = False


def after_crash(write: Write) -> list[Write]:
    """A torn batch may keep or lose each of its records."""
    return [Write.NONE, Write.DURABLE] if write == Write.QUEUED else [write]


def node_steps(state: State, node: Node, removed: Rule | None) -> Iterator[tuple[str, Node]]:
    """What one node can do next."""
    if node.entry == Write.NONE and not node.is_compacted:
        yield "receives the split", node._replace(entry=Write.QUEUED)
    if node.entry == Write.QUEUED:
        yield "syncs the split", node._replace(entry=Write.DURABLE)
    if node.child == Write.QUEUED:
        # The log is sequential, so a completed sync covers the earlier record too.
        yield "syncs the child", node._replace(entry=Write.DURABLE, child=Write.DURABLE)
    has_entry = node.entry == Write.DURABLE or (node.entry == Write.QUEUED and removed == Rule.DURABLE_ENTRY)
    if state.is_committed and has_entry and not node.is_applied and not node.is_compacted:
        child = Write.QUEUED if node.child == Write.NONE else node.child
        yield "applies the split", node._replace(is_applied=True, child=child)
    if node.is_applied and node.child == Write.DURABLE:
        yield "snapshots the child", node._replace(child_has_snapshot=True)
    is_free = not node.child_depends() or removed == Rule.CHILD_SNAPSHOT
    if node.is_applied and is_free and (state.is_finished or removed == Rule.FINISHED):
        yield "snapshots the parent", node._replace(is_compacted=True)
    is_offered = any(other.is_compacted for other in state.nodes)
    if is_offered and (not node.child_depends() or removed == Rule.NO_INSTALL):
        yield "installs the parent's snapshot", node._replace(is_compacted=True)
    if any(other.child_has_snapshot for other in state.nodes):
        yield "installs the child's snapshot", node._replace(child=Write.DURABLE, child_has_snapshot=True)
    for entry in after_crash(node.entry):
        for record in after_crash(node.child):
            yield "crashes", node._replace(entry=entry, child=record, is_applied=False)


def steps(state: State, removed: Rule | None) -> Iterator[tuple[str, State]]:
    """What can happen next."""
    if sum(node.entry == Write.DURABLE for node in state.nodes) >= MAJORITY:
        yield "the split commits", state._replace(is_committed=True)
    children = sum(node.child == Write.DURABLE for node in state.nodes)
    if children >= (1 if removed == Rule.CHILD_COMMIT else MAJORITY):
        yield "the catalog finishes", state._replace(is_finished=True)
    for at, node in enumerate(state.nodes):
        for name, changed in node_steps(state, node, removed):
            yield f"node {at + 1} {name}", state._replace(nodes=(*state.nodes[:at], changed, *state.nodes[at + 1 :]))


def violation(state: State) -> str | None:
    """The invariant that a state breaks."""
    if sum(node.has_upper_half() for node in state.nodes) < MAJORITY:
        return "one lost disk loses the upper half"
    for node in state.nodes:
        has_log = node.entry == Write.DURABLE and not node.is_compacted
        if node.child == Write.DURABLE and not node.child_has_snapshot and not has_log:
            return "a child has neither a snapshot nor its parent's log"
    return None


def explore(removed: Rule | None) -> tuple[dict[State, list[str]], list[str] | None]:
    """Returns the reachable states, and the shortest way to a violation."""
    paths: dict[State, list[str]] = {State(): []}
    queue = deque(paths)
    while queue:
        state = queue.popleft()
        if broken := violation(state):
            return paths, [*paths[state], broken]
        for name, successor in steps(state, removed):
            if successor not in paths:
                paths[successor] = [*paths[state], name]
                queue.append(successor)
    return paths, None


def main() -> None:
    """Checks the rules, and that each is needed."""
    states, path = explore(None)
    if path:
        sys.exit("violation: " + "; ".join(path))
    if not any(all(node.is_compacted and node.child_has_snapshot for node in state.nodes) for state in states):
        sys.exit("no split completes")
    print(f"{len(states)} states, no violation")
    for rule in Rule:
        _, path = explore(rule)
        if not path:
            sys.exit(f'nothing goes wrong without "{rule.value}"')
        print(f'without "{rule.value}": {"; ".join(path)}')


if __name__ == "__main__":
    main()
