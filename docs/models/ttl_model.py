"""Checks the TTLs of available databases, in every order of a few steps (docs/decisions/0048-generations.md).

Two replicas hold one set. Each is its elements and the dots that it has seen, and they merge whole states.
"""

import sys
from collections import deque
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

WRITES = 4
END = 3
FOREVER = 99


class Rule(Enum):
    """A rule that a mutation removes."""

    NO_DATA = "EXPIRE and PERSIST add no data"
    GENERATION = "a TTL belongs to the generations that it has seen"
    HIDDEN = "an expired key is only hidden until all replicas have confirmed"
    ORPHAN = "a deletion leaves the TTL until all replicas have confirmed"
    LATE = "a write after the deadline outlives it"
    REPLACED = "a deadline that data carries counts only until a TTL has replaced it"


class Element(NamedTuple):
    """A member of the set, or a TTL."""

    dot: int
    # The dot of the addition; 0 for a TTL.
    item: int
    # The dot of its first addition, and the time of that.
    generation: tuple[int, int]
    written: int
    # A member's is the key's deadline as its writer knew it, or 0.
    deadline: int = 0
    replaced: int = 0


class Replica(NamedTuple):
    """A causal CRDT."""

    elements: frozenset[Element] = frozenset()
    seen: frozenset[int] = frozenset()


class State(NamedTuple):
    """Both replicas, and what has happened."""

    replicas: tuple[Replica, Replica] = (Replica(), Replica())
    now: int = 1
    writes: int = 0
    # Every element that was written, the TTLs that were replaced, and the items that clients have removed.
    log: frozenset[Element] = frozenset()
    overridden: frozenset[int] = frozenset()
    removed: frozenset[int] = frozenset()


def deadlines(elements: frozenset[Element], without: Rule | None) -> dict[tuple[int, int], int]:
    """The deadline of each generation that has data; 0 if it has none."""
    own = {}
    for generation in {element.generation for element in elements if element.item}:
        ttls = [it for it in elements if not it.item and (it.generation == generation or without is Rule.GENERATION)]
        carried = max(it.deadline for it in elements if it.item and it.generation == generation)
        counts = without is Rule.REPLACED or all(carried > ttl.replaced for ttl in ttls)
        own[generation] = max([carried if counts else 0, *(ttl.deadline for ttl in ttls)])
    return {it: at and max(other for (_, born), other in own.items() if born < at) for it, at in own.items()}


def visible(replica: Replica, now: int, without: Rule | None) -> set[Element]:
    """The members that clients read."""
    ends = deadlines(replica.elements, without)
    return {it for it in replica.elements if it.item and not 0 < ends[it.generation] <= now}


def separate(replica: Replica, now: int, without: Rule | None) -> Replica:
    """Deletes ended generations if the key has other data, and frees late writes from their TTLs."""
    ends = deadlines(replica.elements, without)
    end = min((at for at in ends.values() if 0 < at <= now), default=0)
    ended = {it for it in replica.elements if end and ends.get(it.generation) == end}
    late = {it for it in ended if it.item and it.written >= end != it.deadline and without is not Rule.LATE}
    if not ended or not (late or len(set(ends.values())) > 1 or without is Rule.HIDDEN):
        return replica
    freed = {it.generation for it in (ended if without is Rule.HIDDEN else late)}
    gone = {it for it in ended - late if it.item or it.generation in freed}
    return separate(replica._replace(elements=replica.elements - gone), now, without)


def merge(own: Replica, other: Replica) -> Replica:
    """The join of two causal CRDTs."""
    kept = {it for it in own.elements if it in other.elements or it.dot not in other.seen}
    return Replica(frozenset(kept | {it for it in other.elements if it.dot not in own.seen}), own.seen | other.seen)


def write(state: State, node: int, old: set[Element], new: set[Element]) -> State:
    """Replaces elements on one replica."""
    before = state.replicas[node]
    after = Replica(before.elements - old | new, before.seen | {it.dot for it in new})
    replicas = (after, state.replicas[1]) if node == 0 else (state.replicas[0], after)
    return state._replace(replicas=replicas, writes=state.writes + 1, log=state.log | new)


def commands(state: State, node: int, without: Rule | None) -> Iterator[tuple[str, State]]:
    """The commands that a client may send to one replica."""
    elements, now, dot = state.replicas[node].elements, state.now, 10 * (state.writes + 1)
    members, ends = visible(state.replicas[node], now, without), deadlines(elements, without)
    data = {it for it in elements if it.item}
    deleted = state._replace(removed=state.removed | {it.item for it in data})
    if not members:
        yield "SADD", write(deleted, node, data, {Element(dot, dot, (dot, now), now)})
        return
    longest = max(ends, key=lambda it: (ends[it] or FOREVER, it))
    yield "SADD", write(state, node, set(), {Element(dot, dot, longest, now, ends[longest])})
    yield "DEL", write(deleted, node, set(elements) if without is Rule.ORPHAN else data, set())
    for name, until in (("EXPIRE 1", now + 1), ("EXPIRE 9", now + 9), ("PERSIST", FOREVER)):
        if until == FOREVER and ends[longest] in (0, FOREVER):
            continue
        old = {it for it in elements if not it.item and it.generation in ends}
        new = set()
        for nth, generation in enumerate(sorted(ends)):
            replaced = max(max(it.deadline, it.replaced) for it in elements if it.generation == generation)
            new.add(Element(dot + nth, 0, generation, now, until, replaced))
        overriding = state._replace(overridden=state.overridden | {it.dot for it in old})
        if without is Rule.NO_DATA:
            old |= data
            new |= {it._replace(dot=dot + 5 + nth) for nth, it in enumerate(sorted(data))}
        yield name, write(overriding, node, old, new)


def heal(state: State, without: Rule | None) -> Replica:
    """The state of both replicas once they have exchanged everything."""
    return separate(merge(*state.replicas), state.now, without)


def steps(state: State, without: Rule | None) -> Iterator[tuple[str, State]]:
    """Every step that is possible."""
    one, other = state.replicas
    for node in (0, 1) if state.writes < WRITES else ():
        yield from ((f"{name} on {'AB'[node]}", after) for name, after in commands(state, node, without))
    healed = heal(state, without)
    yield "A merges", state._replace(replicas=(healed, other))
    yield "B merges", state._replace(replicas=(one, healed))
    if state.now < END:
        later = (separate(one, state.now + 1, without), separate(other, state.now + 1, without))
        yield "time passes", state._replace(replicas=later, now=state.now + 1)


def violation(state: State, without: Rule | None) -> str | None:
    """What a client would find wrong if the replicas healed now."""
    items = {it.item for it in visible(heal(state, without), state.now, without)}
    generations = {it.generation for it in state.log}
    for added in (it for it in state.log if it.item == it.dot):
        ttls = [it for it in state.log if not it.item and it.generation == added.generation]
        end = max((it.deadline for it in ttls if it.dot not in state.overridden), default=FOREVER)
        if added.item in state.removed:
            if added.item in items:
                return "a removed member has returned"
        elif added.item in items:
            # A concurrent generation lends its longer TTL, and a late write frees its generation.
            has_late = any(it.item and it.generation == added.generation and it.written >= end for it in state.log)
            if end <= state.now and len(generations) == 1 and not has_late:
                return "a member has outlived its key's deadline"
        elif not ttls:
            return "a TTL has ended a key that it never saw"
        elif len(generations) == 1 and not state.overridden and end <= added.written:
            return "a write after the deadline is lost"
        elif len(generations) == 1 and end > state.now and not is_ambiguous(state, added):
            return "a member has expired although its TTL was extended"
    return None


def is_ambiguous(state: State, added: Element) -> bool:
    """Whether a write came after some deadline that it didn't know. That ends the earlier data at once."""
    ends = [it.deadline for it in state.log if not it.item]
    return any(it.item and it.written >= end != it.deadline for it in state.log for end in ends if it != added)


def explore(without: Rule | None) -> tuple[int, list[str] | None]:
    """The number of states, and the shortest path to a violation."""
    paths: dict[State, list[str]] = {State(): []}
    queue = deque(paths)
    while queue:
        state = queue.popleft()
        if broken := violation(state, without):
            return len(paths), [*paths[state], broken]
        for name, successor in steps(state, without):
            if successor not in paths:
                paths[successor] = [*paths[state], name]
                queue.append(successor)
    return len(paths), None


def main() -> None:
    """Checks the rules, and that each is needed."""
    states, path = explore(None)
    if path:
        sys.exit("violation: " + "; ".join(path))
    print(f"{states} states, no violation")
    for rule in Rule:
        _, path = explore(rule)
        if not path:
            sys.exit(f'nothing goes wrong without "{rule.value}"')
        print(f'without "{rule.value}": {"; ".join(path)}')


if __name__ == "__main__":
    main()
