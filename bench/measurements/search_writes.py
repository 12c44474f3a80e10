"""What search costs HSET: with an index beside without, and without one beside another binary."""

import itertools
import random
import string
import time
from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.checks import expect
from harness.nodes import Node, start_cluster
from harness.processes import run
from harness.resp import encode

from .load import CLIENTS, in_turns, titled
from .raw import Turn, rates, send_all, turn_cells
from .search import INDEX, SCHEMA, create_index, say_target, wait_until_indexed
from .sides import wait_until_idle
from .tables import Ratio, say, table

PLAIN, INDEXED, BASELINE = "no index", "an index", "the baseline"
# The side that each is divided by, and the target.
COMPARED = {PLAIN: (BASELINE, 1.0), INDEXED: (PLAIN, 0.6)}
HEAD = ["", "per second", "processor, µs", "÷ no index", "÷ the baseline"]
FIRST_KEYS, TAGS, VOCABULARY, WORDS = 100_000, 100, 50_000, 10
# By pipeline, the writes of a turn for each of `--seconds`. All sides get the same, so their data stays equal.
WRITES_PER_SECOND = {1: 32_000, 16: 160_000}


class Documents:
    """Random hashes, and the keys that they are written to."""

    def __init__(self, distinct: int, length: int = WORDS) -> None:
        self.keys = 0
        self._random = rng = random.Random(0)
        words = ["".join(rng.choices(string.ascii_lowercase, k=rng.randint(3, 9))) for _ in range(VOCABULARY)]
        # Zipf's law, as in natural text.
        weights = list(itertools.accumulate(1 / rank for rank in range(1, VOCABULARY + 1)))
        # Each lacks the array's header.
        self._fields = []
        for _ in range(distinct):
            text = " ".join(rng.choices(words, cum_weights=weights, k=length))
            fields = encode("tag", f"t{rng.randrange(TAGS)}", "number", rng.randrange(10**6), "text", text)
            self._fields.append(fields.partition(b"\n")[2])

    def writes(self, count: int, new_share: float) -> list[bytes]:
        """HSETs that add a key, or else replace all fields of a random one."""
        commands = []
        for fields in self._random.choices(self._fields, k=count):
            if self._random.random() < new_share:
                key, self.keys = self.keys, self.keys + 1
            else:
                key = self._random.randrange(self.keys)
            commands.append(b"*8\r\n$4\r\nHSET\r\n$16\r\ndoc:%012d\r\n%b" % (key, fields))
        return commands


def of_search_writes(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nwrites with and without an index")
    scale, rows = 20 if options.quick else 1, []
    binaries = {BASELINE: options.baseline.resolve()} if options.baseline else {}
    binaries |= {PLAIN: binary, INDEXED: binary}
    documents = Documents(FIRST_KEYS // scale)
    with ExitStack() as stack:
        nodes = {
            side: start_cluster(stack, folder / str(nth), 1, binary=path, shards=1)[0]
            for nth, (side, path) in enumerate(binaries.items())
        }
        create_index(nodes[INDEXED], INDEX, SCHEMA)
        first = documents.writes(FIRST_KEYS // scale, new_share=1)
        for side, node in nodes.items():
            _turn(node, side, iter([first]), 100)
        for pipeline, per_second in WRITES_PER_SECOND.items():
            count = max(CLIENTS, int(per_second * options.seconds) // scale // pipeline) * pipeline
            rounds = [documents.writes(count, new_share=0.5) for _ in range(options.pairs)]
            measures = [partial(_turn, node, side, iter(rounds), pipeline) for side, node in nodes.items()]
            rows += _rows(titled("HSET", pipeline), dict(zip(nodes, in_turns(options.pairs, measures), strict=True)))
        for side, node in nodes.items():
            expect(f"the keys with {side}", node.ask("DBSIZE"), documents.keys)
        wait_until_indexed(nodes[INDEXED], INDEX, documents.keys)
    note = f"The keys grow from {len(first):,} to {documents.keys:,}."
    if options.baseline:
        note += f" The baseline is `{run(binaries[BASELINE], '--version')}`, without an index."
    columns = len(HEAD) if options.baseline else -1
    return [*table(HEAD[:columns], [row[:columns] for row in rows]), "", note, ""]


def _turn(node: Node, side: str, rounds: Iterator[Sequence[bytes]], pipeline: int) -> Turn:
    commands, before = next(rounds), node.process.cpu_seconds()
    seconds = send_all(node.port, commands, CLIENTS, pipeline)
    if side == INDEXED:
        # A search sees every acknowledged write, so indexing that was deferred counts too.
        begun = time.perf_counter()
        node.call("FT.SEARCH", INDEX, "@tag:{absent}", "NOCONTENT")
        seconds += time.perf_counter() - begun
    wait_until_idle([node.process])
    return Turn(len(commands) / seconds, 1e6 * (node.process.cpu_seconds() - before) / len(commands))


def _rows(title: str, turns: dict[str, list[Turn]]) -> list[list[str]]:
    rows = []
    for side, own in turns.items():
        ratios = {PLAIN: "", BASELINE: ""}
        if side in COMPARED and COMPARED[side][0] in turns:
            other, target = COMPARED[side]
            ratio = Ratio(rates(own), rates(turns[other]))
            ratios[other] = str(ratio)
            say_target(f"{title}: {side} ÷ {other}", ratio.median, target)
        rows.append([f"{title}: {side}", *turn_cells(own), *ratios.values()])
    return rows
