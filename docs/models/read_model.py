"""Exhaustive check of the rules for reads at followers (decision 58).

In `Shard`, one connection sends two reads to a follower. Entries commit, the shard's time passes, leaders change and
the follower restarts, while messages are delayed, repeated and lost. In `Transfer`, one read meets a transaction on
two shards. Each rule is then removed in turn, which must break an invariant.
"""

import sys
from collections import deque
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

ENTRIES, TIMES, READS, REQUESTS = 1, 1, 2, 2


class Rule(Enum):
    ARRIVED_BEFORE = "a grant serves only reads that arrived before its request was sent"
    INCARNATION = "a request's id has the node's incarnation"
    LEASE = "only a confirmed leader grants"
    FIRST_ENTRY = "a leader grants only after its first entry"
    EXACT_INDEX = "a follower that is past the point forwards"
    LEADERS_TIME = "a read has the leader's time"
    RISING_POINTS = "no point is used after a later one"
    SUCCESSORS = "the reads behind a forwarded one are forwarded"
    LOCKS = "a read that meets a lock is forwarded"
    ONE_STEP = "the points of several shards are granted in one step"


class Point(NamedTuple):
    applied: int = 0
    time: int = 0

    def covers(self, other: "Point") -> bool:
        return self.applied >= other.applied and self.time >= other.time


class Read(NamedTuple):
    # What the leader had shown when it arrived.
    floor: Point
    request: int
    is_forwarded: bool
    reply: Point | None = None


class Shard(NamedTuple):
    committed: int = 0
    # The leader applies late during a backup's barrier.
    shown: Point = Point()
    deposed: Point | None = None
    follower: int = 0
    incarnation: int = 0
    requests: int = 0
    # The last grant of each incarnation's each request. It may arrive at any time.
    grants: frozenset[tuple[int, int, Point]] = frozenset()
    last_used: Point = Point()
    reads: tuple[Read, ...] = ()

    def steps(self, removed: Rule | None) -> Iterator[tuple[str, "Shard"]]:
        applied, time = self.shown
        yield "an entry commits", self._replace(committed=min(self.committed + 1, ENTRIES))
        yield "the leader applies", self._replace(shown=Point(self.committed, time))
        yield "time passes", self._replace(shown=Point(applied, min(time + 1, TIMES)))
        yield "the follower applies", self._replace(follower=min(self.follower + 1, self.committed))
        yield "the follower sends a request", self._replace(requests=min(self.requests + 1, REQUESTS))
        if self.deposed is None and removed in (Rule.LEASE, Rule.FIRST_ENTRY):
            yield "another leader is elected", self._replace(deposed=self.shown)
        if not self.incarnation and self.requests == 1:
            yield "the follower restarts", Shard(self.committed, self.shown, incarnation=1, grants=self.grants)
        if len(self.reads) < READS:
            request = self.requests + (removed != Rule.ARRIVED_BEFORE)
            follows = any(read.is_forwarded and not read.reply for read in self.reads)
            yield "a read arrives", self._replace(reads=(*self.reads, Read(self.shown, request, follows)))
        yield from self.grant_steps(removed)
        yield from self.read_steps(removed)

    def grant_steps(self, removed: Rule | None) -> Iterator[tuple[str, "Shard"]]:
        points = {"the leader": self.shown}
        if self.deposed and removed == Rule.LEASE:
            points["the deposed leader"] = self.deposed
        if self.deposed and removed == Rule.FIRST_ENTRY:
            points["the new leader, which has applied nothing,"] = Point(0, self.shown.time)
        for request in range(1, self.requests + 1):
            others = frozenset(grant for grant in self.grants if grant[:2] != (self.incarnation, request))
            for who, point in points.items():
                grants = others | {(self.incarnation, request, point)}
                yield f"{who} grants request {request}", self._replace(grants=grants)

    def read_steps(self, removed: Rule | None) -> Iterator[tuple[str, "Shard"]]:
        unanswered = [at for at, read in enumerate(self.reads) if not read.reply]
        for at in [at for at in unanswered if self.reads[at].is_forwarded][:1]:
            yield f"the leader answers read {at + 1}", self.answer(at, self.shown)
        for at in [at for at in unanswered if not self.reads[at].is_forwarded][:1]:
            end = at + 1 if removed == Rule.SUCCESSORS else READS
            forwarded = [read._replace(is_forwarded=True) for read in self.reads[at:end]]
            yield f"read {at + 1} is forwarded", self._replace(reads=(*self.reads[:at], *forwarded, *self.reads[end:]))
            for incarnation, request, point in sorted(self.grants):
                is_own = incarnation == self.incarnation or removed == Rule.INCARNATION
                is_there = self.follower == point.applied or (self.follower > point.applied and removed == Rule.EXACT_INDEX)
                is_rising = point >= self.last_used or removed == Rule.RISING_POINTS
                if is_own and is_there and is_rising and request >= self.reads[at].request:
                    seen = Point(self.follower, TIMES if removed == Rule.LEADERS_TIME else point.time)
                    yield f"the follower answers read {at + 1}", self.answer(at, seen)._replace(last_used=point)

    def answer(self, at: int, point: Point) -> "Shard":
        return self._replace(reads=(*self.reads[:at], self.reads[at]._replace(reply=point), *self.reads[at + 1 :]))

    def violation(self) -> str | None:
        replies = [read.reply for read in self.reads if read.reply]
        if any(read.reply and not read.reply.covers(read.floor) for read in self.reads):
            return "a read misses what was shown before it began"
        if not all(self.shown.covers(reply) for reply in replies):
            return "a read shows what the leader doesn't show yet"
        return "the connection's reads go back" if replies and not replies[-1].covers(replies[0]) else None

    def is_complete(self) -> bool:
        return sum(read.reply == Point(ENTRIES, TIMES) and not read.is_forwarded for read in self.reads) == READS


class Transfer(NamedTuple):
    # The transaction's state in each shard, and at each granted point.
    shards: tuple[str, ...] = ("absent", "absent")
    points: tuple[str, ...] = ()
    # Whether the reply shows each shard's part.
    reply: tuple[bool, ...] = ()

    def steps(self, removed: Rule | None) -> Iterator[tuple[str, "Transfer"]]:
        for at, (own, other) in enumerate([self.shards, self.shards[::-1]]):
            outcomes = {"absent": [], "aborted": ["aborted"]}.get(other, ["committed"])
            for state in {"absent": ["prepared", "aborted"], "prepared": outcomes}.get(own, []):
                yield f"shard {at + 1} has {state}", self._replace(shards=(other, state) if at else (state, other))
        missing = self.shards[len(self.points) :]
        yield "a grant is made", self._replace(points=self.points + (missing[:1] if removed == Rule.ONE_STEP else missing))
        if not missing and ("prepared" not in self.points or removed == Rule.LOCKS):
            yield "the follower reads", self._replace(reply=tuple(it in ("prepared", "committed") for it in self.points))

    def violation(self) -> str | None:
        return "a read shows half a transfer" if len(set(self.reply)) > 1 else None

    def is_complete(self) -> bool:
        return any(self.reply)


State = Shard | Transfer


def explore(start: State, removed: Rule | None) -> tuple[list[State], list[str] | None]:
    """Returns the reachable states, and the shortest way to a violation."""
    paths: dict[State, list[str]] = {start: []}
    queue = deque(paths)
    while queue:
        state = queue.popleft()
        if broken := state.violation():
            return list(paths), [*paths[state], broken]
        for name, successor in state.steps(removed):
            if successor not in paths:
                paths[successor] = [*paths[state], name]
                queue.append(successor)
    return list(paths), None


def main() -> None:
    """Checks the rules, and that each is needed."""
    for start in (Shard(), Transfer()):
        states, path = explore(start, None)
        if path:
            sys.exit("violation: " + "; ".join(path))
        if not any(state.is_complete() for state in states):
            sys.exit("the follower never shows a write")
        print(f"{len(states)} states, no violation")
    for rule in Rule:
        _, path = explore(Transfer() if rule in (Rule.LOCKS, Rule.ONE_STEP) else Shard(), rule)
        if not path:
            sys.exit(f'nothing goes wrong without "{rule.value}"')
        print(f'without "{rule.value}": {"; ".join(path)}')


if __name__ == "__main__":
    main()
