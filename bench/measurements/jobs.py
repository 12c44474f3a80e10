"""A job beside a client's loop, the clients' latency meanwhile, and a job over ten million keys."""

import statistics
import time
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness.checks import require
from harness.resp import Client, pairs

from .load import benchmark, sized
from .servers import KEYS, Peer, call, pour, redis, resident_bytes, sihai
from .tables import Row, say, table, throughput_table

LIBRARY = """#!lua name=bench
redis.register_function('increment', function(keys) for _, key in ipairs(keys) do redis.call('INCR', key) end end)"""
LATENCY_HEAD = ["10 clients, p99 in ms", "alone", "beside a job", "ratio", "the job's keys per second", "target"]
SIZE_HEAD = ["one node", "seconds", "keys per second", "resident memory before", "at most, during the job"]
NOTE = (
    "The job increments each of a million counters, without `RATE`. The loop, in Python, sends SCAN for 1,000 keys and "
    "then a pipeline with one script for each. The clients use another database."
)


def of_jobs(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\njobs")
    rows, latencies, sizes = [], [], []
    with ExitStack() as stack:
        others = {peer.name: redis(stack, folder / peer.name, peer) for peer in peers}
        for port in others.values():
            _add_counters(port, 0, KEYS)
        for name, nodes in [("one node", 1), ("three nodes", 3)]:
            with ExitStack() as cluster:
                port = sihai(cluster, binary, folder / f"{nodes}", nodes)[0]
                call(port, "FUNCTION", "LOAD", LIBRARY)
                _add_counters(port, 0, KEYS)
                rows += _beside_loops(name, port, others if nodes == 1 else {}, options)
                latencies += [_latency(f"{name}: {test.upper()}", port, test, options) for test in ("set", "get")]
                if nodes == 1 and not options.quick:
                    sizes = [_size(port, keys) for keys in (KEYS, 10 * KEYS)]
    rates = throughput_table(rows, "a client's loop", "a job", "keys")
    return ["## Jobs", "", *rates, "", *table(LATENCY_HEAD, latencies), "", *table(SIZE_HEAD, sizes), "", NOTE, ""]


def _beside_loops(name: str, port: int, others: dict[str, int], options: Namespace) -> list[Row]:
    loops = {"the same Sihai": port, **others}
    rows = {
        at: Row(f"{name}, against the loop on {server}", 5.0 if at == port else None) for server, at in loops.items()
    }
    for _ in range(options.pairs):
        rate = _job_rate(port, KEYS)
        for at, row in rows.items():
            row.add(rate, _loop_rate(at, options.seconds))
    return list(rows.values())


def _latency(name: str, port: int, test: str, options: Namespace) -> list[str]:
    requests = sized([port], options.seconds, 10, 1, test, 1)
    runs = []
    for _ in range(options.pairs):
        alone = benchmark([port], requests, 10, 1, test, 1).p99_ms
        call(port, "JOB", "START", "beside", "increment")
        beside = benchmark([port], requests, 10, 1, test, 1).p99_ms
        status = pairs(call(port, "JOB", "STATUS", "beside"))
        require(status["state"] == "running", "the job has ended before the clients")
        call(port, "JOB", "CANCEL", "beside")
        call(port, "JOB", "DELETE", "beside")
        runs.append((alone, beside, beside / alone, int(status["rate"])))
    alone, beside, ratio, rate = map(statistics.median, zip(*runs, strict=True))
    verdict = f"2× {'met' if ratio <= 2 else '**missed**'}"
    return [name, f"{alone:.2f}", f"{beside:.2f}", f"**{ratio:.2f}×**", f"{rate:,.0f}", verdict]


def _size(port: int, keys: int) -> list[str]:
    _add_counters(port, KEYS, keys)
    resident = [resident_bytes(port)]
    rate = _job_rate(port, keys, lambda: resident.append(resident_bytes(port)))
    memory = [f"{size >> 20} MiB" for size in (resident[0], max(resident))]
    return [f"{keys:,} keys", f"{keys / rate:.1f}", f"{rate:,.0f}", *memory]


def _job_rate(port: int, keys: int, watch: Callable[[], object] = lambda: None) -> float:
    """Runs a job that increments every key, and returns its keys per second."""
    begun = time.perf_counter()
    call(port, "JOB", "START", "bench", "increment")
    while (state := call(port, "JOB", "WAIT", "bench", "0.5")) == "running":
        watch()
    seconds, changed = time.perf_counter() - begun, pairs(call(port, "JOB", "STATUS", "bench"))["changed"]
    require(state == "done" and changed == keys, f"the job is {state}, and has changed {changed} of {keys} keys")
    call(port, "JOB", "DELETE", "bench")
    return keys / seconds


def _loop_rate(port: int, seconds: float) -> float:
    """The same work by a client: SCAN, and a pipeline with one script for each key of the page."""
    with Client(port) as client:
        sha = client("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])")
        begun, cursor, done = time.perf_counter(), b"0", 0
        while time.perf_counter() - begun < seconds:
            cursor, keys = client("SCAN", cursor, "COUNT", 1000)
            client.socket.sendall(b"".join(b"EVALSHA %b 1 %b\r\n" % (sha, key) for key in keys))
            require(all(isinstance(client.read(), int) for _ in keys), "a script of the client's loop has failed")
            done += len(keys)
        return done / (time.perf_counter() - begun)


def _add_counters(port: int, first: int, end: int) -> None:
    batches = (range(at, at + 1000) for at in range(first, end, 1000))
    pour(port, (["MSET", *(word for key in batch for word in (f"counter:{key}", "0"))] for batch in batches))
