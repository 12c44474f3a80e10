"""Data of ten times the memory, beside Kvrocks, and what a value cache costs values that are resident."""

import itertools
import random
from argparse import Namespace
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.cgroups import capped
from harness.nodes import Node
from harness.ports import HOST, free_port
from harness.processes import run
from harness.resp import encode
from harness.servers import Server

from .load import CLIENTS, TimedLoad, in_turns, titled
from .raw import send_all
from .sides import GET, KEY, wait_until_idle
from .tables import Ratio, median_cell, say, table

CAP_MIB, CACHE_MIB, VALUE_BYTES = 512, 64, 4096
RESIDENT_KEYS, RESIDENT_VALUE = 20_000, "v" * 1024
# About what either side answers in a second.
REQUESTS_PER_SECOND = 10_000
# The client takes a hyphen for the beginning of an error.
NOISE = random.Random(1).randbytes(16 << 20).replace(b"-", b"+")
SET_REPLY_BYTES, GET_REPLY_BYTES = len("+OK\r\n"), len(f"${VALUE_BYTES}\r\n\r\n") + VALUE_BYTES
# Its default caches and buffers would exceed the cap.
KVROCKS_SETTINGS = {
    "rocksdb.write_options.sync": "yes",
    "rocksdb.block_cache_size": 2 * CACHE_MIB,
    "rocksdb.write_buffer_size": 32,
    "rocksdb.wal_size_limit_mb": 256,
}


def of_cold(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\ndata larger than memory")
    keys = (10 * CAP_MIB << 20) // VALUE_BYTES // (20 if options.quick else 1)
    count, order = int(REQUESTS_PER_SECOND * options.seconds), random.sample(range(keys), keys)
    weights = list(itertools.accumulate(1 / rank for rank in range(1, keys + 1)))
    loads: dict[str, tuple[Callable[[], list[bytes]], int]] = {
        "GET, uniform": (lambda: _gets(random.choices(order, k=count)), GET_REPLY_BYTES),
        "GET, Zipf's law": (lambda: _gets(random.choices(order, cum_weights=weights, k=count)), GET_REPLY_BYTES),
        "SET, uniform": (lambda: _sets(random.choices(order, k=count)), SET_REPLY_BYTES),
    }
    rows = []
    with ExitStack() as stack:
        sides = _start_sides(stack, binary, folder)
        for side in sides:
            for first in range(0, keys, 1 << 15):
                send_all(side.port, _sets(order[first : first + (1 << 15)]), CLIENTS, 16, SET_REPLY_BYTES)
            wait_until_idle([side.process], 300)
            say(f"{side.directory.name} has {keys:,} keys")
        for name, load in loads.items():
            turns = [partial(_turn, side, *load) for side in sides]
            in_turns(2, turns)
            ours, theirs = (list(zip(*results, strict=True)) for results in in_turns(options.pairs, turns))
            cells = [f"{median_cell(own)}; {median_cell(other)}" for own, other in zip(ours, theirs, strict=True)]
            rows.append([name, str(Ratio(ours[0], theirs[0])), *cells])
    peer = f"Kvrocks {run('kvrocks', '--version').split()[2]}"
    return [
        *table([f"Sihai; {peer}", "÷ Kvrocks", "per second", "processor, µs", "bytes read", "bytes written"], rows),
        "",
        *table(["resident values of 1 KiB", "with a cache ÷ without"], _resident_rows(binary, folder, options)),
        "",
        f"{keys:,} keys, a cap of {CAP_MIB} MiB, and `--value-cache-bytes {CACHE_MIB}mb`.",
        "",
    ]


def _start_sides(stack: ExitStack, binary: Path, folder: Path) -> list[Server]:
    flags, port = [f"--value-cache-bytes={CACHE_MIB}mb"], free_port()
    node = Node(stack, folder / "Sihai", flags, binary=binary, prefix=capped(stack, CAP_MIB << 20), shards=None)
    settings = {"bind": HOST, "port": port, "dir": folder / "Kvrocks", **KVROCKS_SETTINGS}
    words = [word for name, value in settings.items() for word in (f"--{name}", str(value))]
    return [node.ready(), Server(stack, folder / "Kvrocks", port, [*capped(stack, CAP_MIB << 20), "kvrocks", *words]).ready()]


def _gets(keys: Iterable[int]) -> list[bytes]:
    return [encode("GET", f"k:{key}") for key in keys]


def _sets(keys: Iterable[int]) -> list[bytes]:
    starts = ((key, random.randrange(len(NOISE) - VALUE_BYTES)) for key in keys)
    return [encode("SET", f"k:{key}", NOISE[start : start + VALUE_BYTES]) for key, start in starts]


def _turn(side: Server, make: Callable[[], list[bytes]], reply_bytes: int) -> list[float]:
    """The rate, and each cost per command until the side is idle again."""
    commands, before = make(), _costs(side)
    seconds = send_all(side.port, commands, CLIENTS, 1, reply_bytes)
    wait_until_idle([side.process], 120)
    return [len(commands) / seconds, *((now - then) / len(commands) for now, then in zip(_costs(side), before, strict=True))]


def _costs(side: Server) -> list[float]:
    """Its processor time, and the bytes that it has read from the disk and written to it."""
    io = dict(line.split(": ") for line in Path(f"/proc/{side.process.child.pid}/io").read_text().splitlines())
    return [side.process.cpu_seconds() * 1e6, int(io["read_bytes"]), int(io["write_bytes"])]


def _resident_rows(binary: Path, folder: Path, options: Namespace) -> list[list[str]]:
    with ExitStack() as stack:
        sizes, rows = (f"{CACHE_MIB}mb", "0"), []
        nodes = [Node(stack, folder / it, [f"--value-cache-bytes={it}"], binary=binary, shards=None).ready() for it in sizes]
        for node in nodes:
            # The others become cold.
            node.call.pipeline(["SET", f"key:{key:012}", RESIDENT_VALUE] for key in reversed(range(5 * RESIDENT_KEYS)))
        for command, pipeline in itertools.product((GET, ["SET", KEY, RESIDENT_VALUE]), (1, 16)):
            loads = [TimedLoad(options.seconds, pipeline, command, [node.port], keys=RESIDENT_KEYS) for node in nodes]
            cached, plain = in_turns(options.pairs, loads)
            rows.append([titled(command[0], pipeline), str(Ratio(cached, plain))])
    return rows
