"""Resident bytes per element: the growth of a new server's resident memory while it takes a data set."""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from harness.checks import expect

from .cases import DataSet
from .commands import ENTRY, SET, available
from .deployments import Deployment, Product
from .results import Turns
from .templates import Source

# Allocators return the memory of freed buffers after a delay.
REST_SECONDS = 1.0
SMALL, LARGE = (15, 25), (90_000, 110_000)
FIELDS, MEMBERS = "HSET <key> | <member> <value>", "SADD <key> | <fresh>"
ELEMENTS, SCORES = "RPUSH <key> | <value>", "ZADD <key> | <number> <fresh>"
LARGE_SETS = DataSet("a member of a large set", MEMBERS, 6, LARGE)
SMALL_SETS = DataSet("a member of a small set", MEMBERS, 40_000, SMALL)
SMALL_HASHES = DataSet("a field of a small hash", FIELDS, 40_000, SMALL)
LARGE_HASHES = DataSet("a field of a large hash", FIELDS, 6, LARGE, (8, 16))
LARGE_SORTED_SETS = DataSet("a member of a large sorted set", SCORES, 4, LARGE)
SHORT_STRINGS = DataSet("a short string", SET, 400_000, value_bytes=(12, 20))
# Each data set is large enough that the servers' buffers are a small part of the growth.
TYPES = [
    SHORT_STRINGS,
    replace(SHORT_STRINGS, name="a short string with a TTL", fill=f"{SET} EX <number>"),
    DataSet("a counter", "SET <key> <number>", 400_000),
    DataSet("a string of 1 kB", SET, 50_000, value_bytes=(800, 1200)),
    SMALL_HASHES,
    LARGE_HASHES,
    DataSet("a field with a TTL", "HSETEX <key> EX <number> FIELDS 1 <member> <value>", 3, LARGE),
    DataSet("an element of a small list", ELEMENTS, 60_000, SMALL, (6, 14)),
    DataSet("an element of a large list", ELEMENTS, 15, LARGE, (6, 14)),
    DataSet("an integer in a set of 400", "SADD <key> | <index>", 5000, (380, 420)),
    SMALL_SETS,
    LARGE_SETS,
    DataSet("a member of a small sorted set", SCORES, 40_000, SMALL),
    LARGE_SORTED_SETS,
    DataSet("a stream entry of three fields", f"XADD <key> <serial>-1 {ENTRY}", 4, LARGE, (6, 14)),
    DataSet("a member of a sparse HyperLogLog", "PFADD <key> | <fresh>", 10_000, (80, 120)),
    # Pages of zeros that were never written aren't resident, so the bitmaps have contents.
    DataSet("a bitmap of 100 kB", f"{SET} ; SETBIT <key> 7 1", 500, value_bytes=(90_000, 110_000)),
    DataSet("a small JSON document", """JSON.SET <key> $ '{"id":<number>,"name":"<value>","tags":[1,2]}'""", 100_000),
    DataSet("a Bloom filter for 10,000 items", "BF.RESERVE <key> 0.01 10000 ; BF.ADD <key> <value>", 3000),
    available(replace(SHORT_STRINGS, keys=200_000)),
    available(replace(LARGE_SETS, keys=4)),
    *map(available, (SMALL_SETS, SMALL_HASHES, LARGE_HASHES, LARGE_SORTED_SETS)),
]


def _share(data_set: DataSet) -> DataSet:
    """About a tenth of a data set, with key names of its own."""
    fill = data_set.fill.replace("<key>", f"<key>:{TYPES.index(data_set)}")
    if data_set.elements == LARGE:
        return replace(data_set, fill=fill, elements=(LARGE[0] // 10, LARGE[1] // 10))
    return replace(data_set, fill=fill, keys=data_set.keys // 10)


# The parts of each row. The mix has every type that Valkey has without modules.
ROWS = {data_set.name: [data_set] for data_set in TYPES} | {
    "an element of a mix of the types": [
        _share(data_set) for data_set in TYPES if not data_set.is_available and "." not in data_set.fill.split()[0]
    ]
}


def bytes_per_element(sources: Sequence[Source], products: Sequence[Product], folder: Path) -> Turns:
    commands = [command for source in sources for command in source.fill()]
    with ExitStack() as stack:
        sides = [Deployment(stack, folder, product, 1, sources[0].data_set) for product in products]
        empty = [side.entry.process.resident_bytes() for side in sides]
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda side: side.loader.pour(commands), sides))
        for side in sides:
            expect(f"the keys of {side.product.name}", side.entry.call("DBSIZE"), sum(it.keys for it in sources))
            side.settle()
        time.sleep(REST_SECONDS)
        elements = sum(source.keys * source.elements for source in sources)
        return {
            side.product.name: [max(1, side.entry.process.resident_bytes() - before) / elements]
            for side, before in zip(sides, empty, strict=True)
        }
