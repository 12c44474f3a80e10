"""Selective queries among few documents and among many."""

import random
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness.checks import expect
from harness.nodes import Node, start_cluster
from harness.resp import encode

from .load import in_turns
from .raw import Searcher, TimedQueries, found, rates
from .search import INDEX, SCHEMA, create_index, say_target, wait_until_indexed
from .servers import pipe
from .sides import wait_until_idle
from .tables import Ratio, median_cell, say, table

SIZES, QUICK_SIZES = (50_000, 5_000_000), (1_000, 20_000)
MATCHES = 10
# Enough that a large index doesn't answer from the processor's cache.
QUERIES, CHECKED = 50_000, 200
LOAD_CHUNK = 250_000
# A snapshot of millions of keys may follow the load.
SETTLE_TIMEOUT_S = 60
# Multiplying by a prime permutes the documents, so that no query's matches were written together.
PRIME = 2_654_435_761
HSET = encode("HSET", "", "tag", "", "number", "", "text", "").replace(b"$0\r\n", b"$%d\r\n%b")
WORDS = (b"red", b"blue")

# Its text, and the documents that it matches.
Query = tuple[str, list[int]]


class Collection:
    """Ten documents share each tag. Each has a number of its own below `size`, and one of two words."""

    def __init__(self, size: int) -> None:
        self.size, self._tags = size, size // MATCHES
        self._inverse = pow(PRIME, -1, size)
        self._random = random.Random(0)

    def write(self, document: int) -> bytes:
        key, tag = b"doc:%d" % document, b"t%d" % (document % self._tags)
        number, word = b"%d" % self._number(document), WORDS[document % 2]
        return HSET % (len(key), key, len(tag), tag, len(number), number, len(word), word)

    def by_tag(self) -> Query:
        tag, least = self._random.randrange(self._tags), self.size // 10
        matches = [document for document in range(tag, self.size, self._tags) if self._number(document) >= least]
        return f"@tag:{{t{tag}}} @number:[{least} +inf]", matches

    def by_number(self) -> Query:
        least = self._random.randrange(self.size - 2 * MATCHES)
        numbers = range(least, least + 2 * MATCHES)
        documents = (number * self._inverse % self.size for number in numbers)
        matches = [document for document in documents if document % 2 == 0]
        return f"@text:{WORDS[0].decode()} @number:[{numbers[0]} {numbers[-1]}]", matches

    def _number(self, document: int) -> int:
        return document * PRIME % self.size


KINDS: dict[str, Callable[[Collection], Query]] = {
    "a tag of ten documents, and a range with 90 % of all": Collection.by_tag,
    "a range of twenty documents, and a word in half of all": Collection.by_number,
}


def of_search_scale(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nselective queries among few and many documents")
    sizes, rows = options.documents or (QUICK_SIZES if options.quick else SIZES), []
    collections = [Collection(size) for size in sizes]
    with ExitStack() as stack:
        nodes = [_loaded(stack, binary, folder / str(nth), each) for nth, each in enumerate(collections)]
        for title, kind in KINDS.items():
            measures = []
            for node, collection in zip(nodes, collections, strict=True):
                searcher = Searcher(stack, node.port)
                queries = [kind(collection) for _ in range(CHECKED if options.quick else QUERIES)]
                for text, matches in queries[-CHECKED:]:
                    expect(f"the matches of {text}", sorted(found(searcher(_request(text)))), sorted(matches))
                requests = [_request(text) for text, _ in queries]
                measures.append(TimedQueries(options.seconds, searcher, requests, node.process.cpu_seconds))
            few, many = ([1e6 / rate for rate in rates(turns)] for turns in in_turns(options.pairs, measures))
            ratio = Ratio(many, few)
            say_target(f"{title}: many ÷ few", ratio.median, 2, at_most=True)
            rows.append([title, median_cell(few), median_cell(many), str(ratio)])
    return [*table(["µs per query", *(f"{size:,} documents" for size in sizes), "many ÷ few"], rows), ""]


def _request(query: str) -> bytes:
    return encode("FT.SEARCH", INDEX, query, "NOCONTENT", "LIMIT", 0, 2 * MATCHES, "DIALECT", 2)


def _loaded(stack: ExitStack, binary: Path, folder: Path, collection: Collection) -> Node:
    (node,) = start_cluster(stack, folder, 1, binary=binary, shards=1)
    create_index(node, INDEX, SCHEMA)
    begun = time.monotonic()
    for first in range(0, collection.size, LOAD_CHUNK):
        with tempfile.TemporaryFile() as file:
            file.writelines(map(collection.write, range(first, min(first + LOAD_CHUNK, collection.size))))
            file.flush()
            pipe(node.port, file)
    wait_until_indexed(node, INDEX, collection.size)
    seconds = time.monotonic() - begun
    wait_until_idle([node.process], SETTLE_TIMEOUT_S)
    say(f"  {collection.size:,} documents: loaded in {seconds:.0f} s, {node.process.resident_bytes() >> 20:,} MiB resident")
    return node
