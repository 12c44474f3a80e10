"""Exhaustive check of the rules that make reads linearizable without clocks (decision 61).

A writer sets a key on shard A, and afterwards one on shard B. Node L leads both shards, but the other voters of A may
elect a rival at any time, without L noticing. A reader must see a state that the keys had at one instant of its read.
There is one scenario for each way in which a read is confirmed. Each rule is then removed in turn, which must break it.
"""

import sys
from collections import deque
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple, TypeVar

T = TypeVar("T")
Nodes = frozenset[str]
# The voters of shard A. A joint configuration has two sets, and a quorum needs a majority of each.
Voters = tuple[str, ...]
CONFIGURATIONS: list[Voters] = [("LFX",), ("LFXYZ",), ("LFX", "LXY"), ("LXY",)]


class Rule(Enum):
    LATER_ROUND = "only a round that began after the read confirms it"
    EXECUTE_FIRST = "a read of several shards is executed before its round"
    EARLIER_READS = "a follower's request confirms only the reads that arrived before it"
    TERM = "a follower's request counts only if it names the leader's term"
    QUORUM = "a follower's request counts only if the follower and the leader are a quorum of every voter set"
    SAME_TERM = "a follower reads several shards only if it is still in the term of their points"
    VALIDATION = "a read over several leaders is validated"
    ALL_RESULTS = "the validation begins only after all results have arrived"
    TOKEN = "the validation names the window in which the result was read"
    CONFIRMED_VALIDATION = "a leader confirms its leadership after the validation has arrived"


class World(NamedTuple):
    voters: Voters
    # The voters of shard A that have voted for the rival.
    deserters: Nodes = frozenset()
    # The number of acknowledged writes, and the keys as L has them.
    writes: int = 0
    at_leader: tuple[bool, ...] = (False, False)
    locked: tuple[bool, ...] = (False, False)
    # The number of writes when the read arrived.
    floor: int | None = None
    reply: tuple[bool, ...] = ()

    def is_quorum(self, nodes: Nodes) -> bool:
        return all(2 * len(nodes & set(voters)) > len(voters) for voters in self.voters)

    def loyal(self) -> list[str]:
        return sorted(set("".join(self.voters)) - self.deserters - {"L"})

    def steps(self) -> Iterator[tuple[str, "World"]]:
        for node in self.loyal():
            yield f"{node} votes for the rival", self._replace(deserters=self.deserters | {node})
        if self.floor is None:
            yield "the read arrives", self._replace(floor=self.writes)
        shard = self.writes
        if shard == 0 and self.is_quorum(self.deserters):
            yield "the rival sets A", self._replace(writes=1)
        elif shard < len(self.locked) and not self.locked[shard]:
            yield f"L sets {'AB'[shard]}", self._replace(writes=shard + 1, at_leader=put(self.at_leader, shard, True))

    def is_wrong(self) -> bool:
        states = [(writes >= 1, writes >= 2)[: len(self.reply)] for writes in range(self.floor or 0, self.writes + 1)]
        return self.reply not in states


def put(values: tuple[T, ...], at: int, value: T) -> tuple[T, ...]:
    return (*values[:at], value, *values[at + 1 :])


class AtLeader(NamedTuple):
    """L reads both shards in one step, and holds the reply until a round of heartbeats is acknowledged."""

    world: World
    result: tuple[bool, ...] = ()
    acknowledged: Nodes = frozenset("L")

    def steps(self, removed: Rule | None) -> Iterator[tuple[str, "AtLeader"]]:
        has_arrived, is_confirmed = self.world.floor is not None, self.world.is_quorum(self.acknowledged)
        if has_arrived and not self.result:
            yield "L reads", self._replace(result=self.world.at_leader)
        if self.result or removed == Rule.LATER_ROUND or (has_arrived and removed == Rule.EXECUTE_FIRST):
            for node in self.world.loyal():
                yield f"{node} acknowledges", self._replace(acknowledged=self.acknowledged | {node})
        if self.result and is_confirmed:
            yield "L replies", self._replace(world=self.world._replace(reply=self.result))


class AtFollower(NamedTuple):
    """The follower F asks for a grant, and its request replaces the round."""

    world: World
    # Whether F was in L's term when it sent its request.
    names_term: bool | None = None
    points: tuple[bool, ...] = ()

    def steps(self, removed: Rule | None) -> Iterator[tuple[str, "AtFollower"]]:
        world, is_in_term = self.world, "F" not in self.world.deserters
        if self.names_term is None and (world.floor is not None or removed == Rule.EARLIER_READS):
            yield "F sends its request", self._replace(names_term=is_in_term)
        counts = self.names_term or (self.names_term is not None and removed == Rule.TERM)
        if counts and not self.points and (world.is_quorum(frozenset("LF")) or removed == Rule.QUORUM):
            yield "L grants", self._replace(points=world.at_leader)
        if self.points and world.floor is not None:
            yield "F reads A", self._replace(world=world._replace(reply=self.points[:1]))
            if is_in_term or removed == Rule.SAME_TERM:
                yield "F reads both shards", self._replace(world=world._replace(reply=self.points))


class OverLeaders(NamedTuple):
    """The gateway F reads each shard in a window of its own. A window may end at any time, and open again."""

    world: World
    # The number of windows that each shard has opened. It serves as their token.
    windows: tuple[int, ...] = (0, 0)
    # The token and the value that the gateway has from each shard.
    results: tuple[tuple[int, bool] | None, ...] = (None, None)
    validated: tuple[bool, ...] = (False, False)
    acknowledged: Nodes = frozenset("L")

    def steps(self, removed: Rule | None) -> Iterator[tuple[str, "OverLeaders"]]:
        world, has_all = self.world, None not in self.results
        for shard, name in enumerate("AB" if world.floor is not None else ""):
            result, window = self.results[shard], self.windows[shard]
            unlocked = world._replace(locked=put(world.locked, shard, False))
            if world.locked[shard]:
                yield f"the window on {name} ends", self._replace(world=unlocked)
            elif window < len(self.windows):
                opened = self._replace(
                    world=world._replace(locked=put(world.locked, shard, True)),
                    windows=put(self.windows, shard, window + 1),
                    results=put(self.results, shard, result or (window + 1, world.at_leader[shard])),
                )
                yield f"a window on {name} opens", opened
            is_held = result and world.locked[shard] and (result[0] == window or removed == Rule.TOKEN)
            if is_held and (has_all or removed == Rule.ALL_RESULTS):
                yield f"{name} validates", self._replace(world=unlocked, validated=put(self.validated, shard, True))
        # The request for the validation may carry F's acknowledgement, so that one can precede the validation.
        for node in world.loyal():
            is_early = self.results[0] and removed == Rule.CONFIRMED_VALIDATION
            if self.validated[0] or (has_all and node == "F") or is_early:
                yield f"{node} acknowledges", self._replace(acknowledged=self.acknowledged | {node})
        is_valid = all(self.validated) and world.is_quorum(self.acknowledged)
        if has_all and (is_valid or removed == Rule.VALIDATION):
            reply = tuple(result[1] for result in self.results if result)
            yield "F replies", self._replace(world=world._replace(reply=reply))


State = AtLeader | AtFollower | OverLeaders


def explore(start: State, removed: Rule | None) -> tuple[list[State], list[str] | None]:
    """Returns the reachable states, and the shortest way to a wrong reply."""
    paths: dict[State, list[str]] = {start: []}
    queue = deque(paths)
    while queue:
        state = queue.popleft()
        if state.world.is_wrong():
            return list(paths), [*paths[state], f"the reply is {state.world.reply}"]
        in_world = [(name, state._replace(world=world)) for name, world in state.world.steps()]
        for name, successor in [] if state.world.reply else [*in_world, *state.steps(removed)]:
            if successor not in paths:
                paths[successor] = [*paths[state], name]
                queue.append(successor)
    return list(paths), None


def main() -> None:
    """Checks the rules in every configuration, and that each rule is needed in some."""
    scenarios = (AtLeader, AtFollower, OverLeaders)
    starts: list[State] = [scenario(World(voters)) for scenario in scenarios for voters in CONFIGURATIONS]
    for start in starts:
        states, path = explore(start, None)
        if path:
            sys.exit("violation: " + "; ".join(path))
        can_reply = not isinstance(start, AtFollower) or start.world.is_quorum(frozenset("LF"))
        if can_reply != any(state.world.reply == (True, True) for state in states):
            sys.exit(f"{start} doesn't reply when it should")
        print(f"{type(start).__name__} with voters {start.world.voters}: {len(states)} states, no violation")
    for rule in Rule:
        path = next(filter(None, (explore(start, rule)[1] for start in starts)), None)
        if not path:
            sys.exit(f'nothing goes wrong without "{rule.value}"')
        print(f'without "{rule.value}": {"; ".join(path)}')


if __name__ == "__main__":
    main()
