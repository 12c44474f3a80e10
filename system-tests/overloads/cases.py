"""The cases of `system-tests/memory`: loads that need more memory than a capped node has.

A case starts the nodes of its trial and sends its load. The caller then judges the trial. To add a case, add a row to
`CASES`. A case uses one node if replicas would add nothing to it. Sizes leave a wide margin, so that a faulty node
fails every time.
"""

import os
import random
import shutil
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, cycle, islice, product
from pathlib import Path

from harness.checks import Failure, expect, require, wait_until
from harness.nodes import wait_until_balanced
from harness.resp import Client, ReplyError, encode

from . import available, clients, recipes, scripts, search
from .loads import fill, send_to_own_node, settled, then_snapshot
from .recipes import OK, PIECE, Recipe
from .search import create_index, write_documents
from .survival import (
    CAP_BYTES,
    MB,
    MIB,
    PATIENCE_S,
    REPLICAS,
    Case,
    Request,
    Trial,
    Words,
    exchange,
    in_parallel,
    is_oom,
)

SMALL_CAP_BYTES, TINY_CAP_BYTES = 192 * MIB, 80 * MIB
MIX_CLIENTS, MIX_KEYS_PER_CLIENT = 24, 2
UPLOADING_CLIENTS = 900
XREAD: Words = ["XREAD", "BLOCK", 0, "STREAMS", "stream", "$"]


def single(nodes: int, recipe: Recipe, size: int, trial: Trial) -> None:
    """The recipe's data must fit, and its last request may be refused."""
    trial.start(nodes)
    *data, request = recipe("key", size)
    trial.prepare(data)
    trial.send(request)


def pipelined_copies(recipe: Callable[[str, int, str], list[Request]], count: int, trial: Trial) -> None:
    """Each copy of a sorted set would fit alone, but the whole pipeline does not."""
    trial.start(3)
    trial.prepare(recipes.sorted_set("key", 20 * MB))
    trial.send(*(recipe("key", 20 * MB, f"copy-{number}")[-1] for number in range(count)))


def renames_across_shards(keys: int, fields: int, trial: Trial) -> None:
    """A hash of short fields takes many times more memory than the form in which it moves between shards."""
    trial.start(3, cap_bytes=256 * MIB, shards=4)
    with trial.connect() as client:
        for key in range(keys):
            for first in range(0, fields, 1000):
                client(
                    "HSET", f"{key}:0", *(word for n in range(first, first + 1000) for word in (f"{n:06}", "vvvvvv"))
                )

    def rename(key: int) -> None:
        # Some of these names lie on different shards.
        name = f"{key}:0"
        for target in (f"{key}:{number}" for number in range(1, 5)):
            if trial.send(Request(["RENAME", name, target], OK)):
                name = target
        expect("the length of the hash", trial.ask("HLEN", name), fields)

    in_parallel(keys, rename)


def growing_document(element: str, trial: Trial) -> None:
    """A document grows in small steps until it is refused. Other keys then fill the node."""
    trial.start(1, cap_bytes=256 * MIB)
    trial.ask("JSON.SET", "key", "$", "[]")
    count = 1 + 100_000 // (len(element) + 200)
    totals = range(count, 2000 * count, count)
    trial.send_until_refused(
        Request(["JSON.ARRAPPEND", "key", "$", *[element] * count], [it], ["JSON.ARRLEN", "key"], it) for it in totals
    )
    fill(trial, 1000)


def rename_full_list(trial: Trial) -> None:
    """One list fills the node, and gets a name in another shard."""
    trial.start(1, cap_bytes=256 * MIB, shards=4)
    trial.send_until_refused(Request(["RPUSH", "{a}", *[b"v" * 1000] * 500], 500 * it) for it in range(1, 400))
    trial.send(Request(["RENAME", "{a}", "{b}"], OK, ["EXISTS", "{b}"], 1))


def mgets_from_many_clients(trial: Trial) -> None:
    """Every node coordinates reads whose parts each fit, and leads shards for the reads of the others."""
    trial.start(3, "--request-timeout=5s", "--election-timeout=5s", cap_bytes=256 * MIB, shards=16)
    wait_until_balanced(trial.nodes)
    keys, value = [f"key-{number}" for number in range(64)], b"v" * (MIB // 2)
    trial.prepare(Request(["SET", key, value], OK) for key in keys)
    for repeats in (3, 10, 10):
        in_parallel(21, partial(send_to_own_node, trial, Request(["MGET", *keys * repeats], [value] * 64 * repeats)))


def scripts_from_many_clients(clients: int, keys: int, value_bytes: int, trial: Trial) -> None:
    """The writes of each script fit, but not those of all scripts at once."""
    trial.start(1, cap_bytes=256 * MIB, shards=4)
    script = "local value = string.rep('v', ARGV[1]) for _, key in ipairs(KEYS) do redis.call('SET', key, value) end"

    def run_client(number: int) -> None:
        names = [f"{number}:{key}" for key in range(keys)]
        for _ in range(3):
            trial.send(Request(["EVAL", script, keys, *names, value_bytes], None, ["EXISTS", *names], keys))
            trial.delete(*names)

    in_parallel(clients, run_client)
    require(trial.served > 0, "no script was served")


def lcs_behind_mset(trial: Trial) -> None:
    """The texts don't exist yet when LCS arrives, so no check at its arrival can know its size."""
    trial.start(3, cap_bytes=128 * MIB)
    trial.send(*recipes.lcs("key", 15 * MB))


def setbits_in_multi(trial: Trial) -> None:
    trial.start(3)
    trial.send(*(recipes.setbit(f"key-{number}", 100 * MB)[0] for number in range(5)), in_multi=True)


def tiny_commands_in_multi(trial: Trial) -> None:
    """Each transaction is longer than the last, so some are just within the limit."""
    trial.start(3, cap_bytes=256 * MIB)
    with trial.connect(2) as client:
        exchange(client, [["SET", number, b"v" * 100_000] for number in range(600)])
        for count in (50_000, 65_000, 80_000, 95_000, 200_000, 340_000):
            increments: list[Words] = [["INCR", count]] * count
            reply = exchange(client, [["MULTI"], *increments, ["EXEC"]])[-1]
            expect("the counter", client("GET", count), None if isinstance(reply, ReplyError) else b"%d" % count)


def tiny_commands_from_many_clients(execute: bool, trial: Trial) -> None:
    """Each transaction is within the limit, but its commands take far more memory than their arguments."""
    trial.start(3, cap_bytes=256 * MIB)
    count, clients = 60_000, 48
    queued = threading.Barrier(clients)

    def run_client(number: int) -> None:
        increments: list[Words] = [["INCR", number]] * count
        with trial.connect(2) as client:
            exchange(client, [["MULTI"], *increments])
            if not execute:
                queued.wait(10 * PATIENCE_S)
            reply = exchange(client, [["EXEC"]])[0]
            require(isinstance(reply, list) or is_oom(reply) or reply.code == "EXECABORT", f"EXEC got {reply!r:.200}")
            expect("the counter", client("GET", number), b"%d" % count if isinstance(reply, list) else None)

    in_parallel(clients, run_client)


def replies_across_shards(nodes: int, placement: str, trial: Trial) -> None:
    """Each shard's part of a reply fits, but all parts together would not fit into the client's node."""
    # A transaction whose parts don't fit together waits until its timeout is near.
    trial.start(nodes, "--request-timeout=5s", cap_bytes=256 * MIB, shards=6)
    trial.ask("CONFIG", "SET", "leader-placement", placement)
    if placement == "spread":
        wait_until_balanced(trial.nodes[:REPLICAS])
    keys, value = [f"key-{number}" for number in range(24)], b"v" * MIB
    trial.prepare(Request(["SET", key, value], OK) for key in keys)
    counted = 0
    for node, count in product(range(nodes), (12, 48, 72, 120)):
        names = list(islice(cycle(keys), count))
        gets = [Request(["GET", key], value) for key in names]
        trial.send(Request(["MGET", *names], [value] * count), node=node)
        trial.send(*gets, node=node, in_multi=True)
        counts = [
            Request(["INCR", f"{{{key}}}n"], counted + 1, ["GET", f"{{{key}}}n"], b"%d" % (counted + 1)) for key in keys
        ]
        counted += trial.send(*counts, *gets, node=node, in_multi=True)
    require(counted > 0, "not even the smallest transaction was served")


def read_behind_waiting_pipeline(trial: Trial) -> None:
    """A pipeline never gets the memory for all its parts at once. The read behind it must not prolong that wait."""
    trial.start(1, "--request-timeout=5s", cap_bytes=256 * MIB, shards=8)
    keys, value = [f"key-{number}" for number in range(200)], b"v" * 300_000
    trial.prepare(Request(["SET", key, value], OK) for key in keys)
    write = Request(["MSET", "a", 1, "b", 1, "c", 1], OK, ["EXISTS", "a", "b", "c"], 3)
    trial.send(write, Request(["MGET", *keys[:60]], [value] * 60), Request(["GET", keys[0]], value))


def contended_transactions(trial: Trial) -> None:
    """On full nodes, transactions over many shards compete for the memory of their replies. Most must get it."""
    trial.start(3, "--request-timeout=30s", "--election-timeout=5s", cap_bytes=256 * MIB, shards=32)
    wait_until_balanced(trial.nodes)
    keys, value, clients = list(chain(*fill(trial, 100_000))), b"v" * 100_000, 24

    def run_client(number: int) -> None:
        own = keys[20 * number : 20 * (number + 1)]
        trial.send(
            *(Request(["GETDEL", key], value, ["EXISTS", key], 0) for key in own), node=number % 3, in_multi=True
        )

    trial.served = trial.refused = 0
    in_parallel(clients, run_client)
    require(trial.served > trial.refused, f"{trial.refused} commands were refused")


def unacknowledged_entries(trial: Trial) -> None:
    """The stream is small, but the pending entries of ever more consumer groups grow on a node that is full."""
    trial.start(1, cap_bytes=SMALL_CAP_BYTES)
    count = 10_000
    with trial.connect() as client:
        client.pipeline(["XADD", "key", number, "field", ""] for number in range(1, count + 1))
    # All groups are created first, because a full node refuses new groups but lets consumers read.
    groups = [f"group-{number}" for number in range(500)]
    trial.prepare(recipes.create_group("key", group) for group in groups)
    fill(trial, len(PIECE) // 2)
    trial.send_until_refused(recipes.read_group("key", group, count, b"") for group in groups)


def hget_from_many_clients(trial: Trial) -> None:
    trial.start(3)
    value, count = b"v" * 4 * MIB, 360
    trial.prepare([Request(["HSET", "key", "field", value], 1)])
    for node in range(3):
        in_parallel(count, partial(send_one, trial, Request(["HGET", "key", "field"], value), node))


def set_from_many_clients(trial: Trial) -> None:
    """Each of many clients has begun a large write before any completes its own. None may be disconnected."""
    trial.start(1)
    request, begun = encode("SET", "key", b"v" * 2 * MIB), threading.Barrier(UPLOADING_CLIENTS)

    def upload(_client: int) -> None:
        with trial.connect() as client:
            client.socket.sendall(request[:150_000])
            begun.wait(PATIENCE_S)
            client.socket.sendall(request[150_000:])
            reply = client.read()
            require(reply == OK or is_oom(reply), f"the reply to SET is {reply!r}")
            expect("the reply to the next command", client("GET", "small"), b"value")

    in_parallel(UPLOADING_CLIENTS, upload)


def send_one(trial: Trial, request: Request, node: int, _client: int) -> None:
    trial.send(request, node=node)


def send_without_reading(trial: Trial, count: int, commands: list[Words], node: int = 0) -> None:
    """Sends the same commands from new clients that read nothing. The node may disconnect any of them."""
    clients = [trial.stack.enter_context(trial.connect(node)) for _ in range(count)]
    for client in clients:
        with suppress(ConnectionError):
            client.socket.sendall(b"".join(encode(*words) for words in commands))


def unread_replies(nodes: int, commands: list[Words], trial: Trial, count: int = 400) -> None:
    """Hundreds of clients ask the last node for megabytes each, all at once."""
    trial.start(nodes)
    trial.prepare([Request(["SET", "key", b"v" * 3 * MIB], OK)])
    with trial.connect() as client:
        client.pipeline(["SET", f"{number}:{'k' * 1000}", 1] for number in range(8000))
    write_documents(trial, 100, lambda _: "word " * 40_000)
    create_index(trial, "text", "TEXT")
    send_without_reading(trial, count, commands, nodes - 1)
    time.sleep(6)


def fan_out(nodes: int, wait: Words, write: Words, trial: Trial) -> None:
    """One write goes to hundreds of clients that wait for it at the last node."""
    trial.start(nodes)
    send_without_reading(trial, 600, [wait], nodes - 1)
    time.sleep(1)
    trial.ask(*write, b"v" * MIB)
    time.sleep(3)


def connection_state(command: Callable[[list[str]], list[Words]], trial: Trial) -> None:
    """Each client leaves ten thousand names with its connection. The node may refuse or disconnect any of them."""
    trial.start(1)
    for client in range(150):
        send_without_reading(trial, 1, command([f"{client}:{number}:{'n' * 100}" for number in range(10_000)]))
    time.sleep(3)


def idle_clients(trial: Trial) -> None:
    """Each client of a full node has sent one command with many arguments, and then stays idle."""
    trial.start(1, cap_bytes=256 * MIB)
    fill(trial, 20_000)
    for _ in range(300):
        trial.stack.enter_context(trial.connect())("EXISTS", *["k"] * 50_000)


def merged_sketches(trial: Trial) -> None:
    """Each of the short commands adds 12 kB."""
    trial.start(1, cap_bytes=256 * MIB)
    trial.ask("PFADD", "all", *range(20_000))
    trial.send(*(Request(["PFMERGE", f"copy-{number}", "all"], OK) for number in range(20_000)), in_multi=True)


def clients_at_backstop(data: bytes, trial: Trial) -> None:
    """Data and indexes' definitions take all resident memory that they may. Then 800 clients send `data`."""
    trial.start(1)
    trial.prepare([Request(["SET", "key", b"v" * 60_000], OK)])
    fill(trial, 20_000)
    schema = [word for field in range(1000) for word in (f"field-{field}", "TAG")]
    trial.send_until_refused(Request(["FT.CREATE", n, "PREFIX", 1, "none", "SCHEMA", *schema], OK) for n in range(4000))
    # The node acts on resident memory that has lasted for two seconds.
    time.sleep(3)
    clients = [trial.stack.enter_context(trial.connect()) for _ in range(800)]

    def send(number: int) -> None:
        clients[number].socket.settimeout(5)
        # The node may stop reading, or close the connection.
        with suppress(OSError):
            clients[number].socket.sendall(data)

    in_parallel(len(clients), send)
    time.sleep(3)


def scripts_delete_first(trial: Trial) -> None:
    """As in Redis, a full node doesn't refuse a script that has begun with a deletion. The scripts add 400 MB."""
    trial.start(3)
    script, value = "redis.call('DEL', KEYS[1]) return redis.call('SET', KEYS[1], ARGV[1])", b"v" * 20_000
    with trial.connect() as client:
        for first in range(0, 20_000, 50):
            exchange(client, [["EVAL", script, 1, number, value] for number in range(first, first + 50)])


def thousands_not_reading(value_bytes: int, trial: Trial) -> None:
    """On a full node, each of 3,000 clients pipelines reads of a medium value."""
    trial.start(1)
    trial.prepare([Request(["SET", "key", b"v" * value_bytes], OK)])
    fill(trial, 100_000)
    send_without_reading(trial, 3000, [["GET", "key"]] * 300)
    time.sleep(12)


def long_names(command: Callable[[int, str], list[Words]], trial: Trial) -> None:
    """Commands that a full node doesn't refuse add 600 MB of names."""
    trial.start(1)
    trial.prepare([Request(["XGROUP", "CREATE", "stream", "group", 0, "MKSTREAM"], OK)])
    with trial.connect() as client:
        client.pipeline(["SET", number, 1] for number in range(1200))
        for number in range(1200):
            exchange(client, command(number, f"{number}:{'n' * 500_000}"))


def mapping_churn(trial: Trial) -> None:
    """Under `ulimit -d`, each large reply gets a mapping of its own. Thousands of them must leave no memory behind."""
    trial.start(1)
    value = b"v" * 3 * MB
    trial.prepare([Request(["SET", "key", value], OK)])

    def mapped_bytes_after(reads: int) -> int:
        with trial.connect() as client:
            for _ in range(reads):
                expect("the length of the value", len(client("GET", "key")), len(value))
        # The allocator releases its free pages within this time.
        time.sleep(3)
        words = Path(f"/proc/{trial.nodes[0].process.child.pid}/status").read_text().split()
        return int(words[words.index("VmData:") + 1]) << 10

    before = mapped_bytes_after(100)
    growth = mapped_bytes_after(8000) - before
    require(growth < 4 * MIB, f"the node's mappings have grown by {growth} bytes")


def diagnostic_logs(trial: Trial) -> None:
    """The slow log, the logs of large commands and ACL LOG are told to keep more than fits."""
    trial.start(1)
    for log in ("slowlog", "commandlog-large-request", "commandlog-large-reply", "acllog"):
        trial.ask("CONFIG", "SET", f"{log}-max-len", 1_000_000)
    for threshold in ("slowlog-log-slower-than", "commandlog-request-larger-than", "commandlog-reply-larger-than"):
        trial.ask("CONFIG", "SET", threshold, 0)
    with trial.connect() as client:
        client("CLIENT", "SETNAME", "n" * 1024)
        for first in range(0, 200_000, 1000):
            exchange(client, [["GET", "small"], ["AUTH", f"user-{first}", "wrong"]] * 1000)
    expect("the newest slow commands", len(trial.ask("SLOWLOG", "GET", 2)), 2)


def subscribe(trial: Trial, count: int) -> list[Client]:
    subscribers = [trial.stack.enter_context(trial.connect()) for _ in range(count)]
    for subscriber in subscribers:
        subscriber("SUBSCRIBE", "channel")
    return subscribers


def many_subscribers(trial: Trial) -> None:
    trial.start(1)
    subscribers, message = subscribe(trial, 600), b"v" * MIB
    if trial.send(Request(["PUBLISH", "channel", message], len(subscribers))):
        for subscriber in subscribers:
            expect("a subscriber's message", subscriber.read(), [b"message", b"channel", message])


def many_patterns(clients: int, patterns: int, message_bytes: int, trial: Trial) -> None:
    """One message matches many different patterns. The node may disconnect subscribers for which it has no room."""
    trial.start(1, cap_bytes=256 * MIB)
    channel = "c" * 20
    # Each pattern has wildcards in other places.
    names = ("".join("?" if number >> at & 1 else "c" for at in range(20)) for number in range(clients * patterns))
    for _ in range(clients):
        subscriber = trial.stack.enter_context(trial.connect())
        subscriber.socket.sendall(encode("PSUBSCRIBE", *islice(names, patterns)))
        for _ in range(patterns):
            subscriber.read()
    trial.send(Request(["PUBLISH", channel, b"v" * message_bytes], clients * patterns))


def stalled_subscribers(trial: Trial) -> None:
    """The subscribers read nothing, so the node may disconnect any number of them."""
    trial.start(1)
    count = len(subscribe(trial, 20))
    for _ in recipes.pieces(30 * MB):
        trial.send(Request(["PUBLISH", "channel", PIECE], lambda receivers: 0 <= receivers <= count))


def large_hgetall(trial: Trial) -> None:
    """Other keys take the rest of the room for data, so the reply can't use that room."""
    trial.start(1)
    *data, request = recipes.hgetall("key", 80 * MB)
    trial.prepare(data)
    fill(trial, len(PIECE) // 2)
    trial.send(request)


def all_keys(trial: Trial) -> None:
    """The names of the keys are nearly all of the data."""
    trial.start(1, shards=16)
    names = (f"{number:0200}" for number in range(CAP_BYTES))
    while trial.send(Request(["MSET", *(word for name in islice(names, 1000) for word in (name, 1))], OK)):
        pass
    keys = trial.ask("DBSIZE")
    trial.send(Request(["KEYS", "*"], lambda reply: len(reply) == keys))


def high_maxmemory(trial: Trial) -> None:
    """Users of Redis are advised to set `maxmemory` to 80 % of the machine's memory."""
    trial.start(1, f"--maxmemory={CAP_BYTES * 8 // 10}")
    fill(trial, 1100)


def growing_values(trial: Trial) -> None:
    """Every eighth value stays, so the allocator's pages for the former sizes are sparse but never free."""
    trial.start(1)
    for value_bytes in (500, 1500, 4500, 13_500):
        for keys in fill(trial, value_bytes):
            trial.delete(*(key for number, key in enumerate(keys) if number % 8 != 1))


def growing_elements(
    add: Callable[[int, bytes], Words],
    remove: Callable[[int], Words],
    trial: Trial,
    setup: Sequence[Words] = (),
    copies: int = 1,
) -> None:
    """Like `growing_values`, for elements that are stored `copies` times. After each round, new data must be taken."""
    trial.start(1)
    with trial.connect() as client:
        client.pipeline(setup)
        round_bytes = int(client.info()["node_memory_limit"]) // 2 // copies
        for size in (1500, 3500, 7000, 14_000, 28_000):
            numbers = range(size * MB, size * MB + round_bytes // size)
            for first in range(0, len(numbers), 20):
                batch = [add(number, f"{number:0{size}}".encode()) for number in numbers[first : first + 20]]
                wait_until(f"elements of {size} bytes are taken", partial(is_served, client, batch), PATIENCE_S, 0.5)
            client.pipeline(remove(number) for number in numbers if number % 8 != 1)


def is_served(client: Client, commands: list[Words]) -> bool:
    return not any(map(is_oom, exchange(client, commands)))


def fragmented_cache(trial: Trial) -> None:
    """The values grow, and a tenth of each size stays in use. The cache must evict keys, not refuse writes."""
    trial.start(1, "--maxmemory=1gb")
    trial.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    in_use = list[str]()
    with trial.connect() as client:
        for value_bytes in (7000, 17_000, 33_000, 66_000, 100_000):
            keys, value = [f"{value_bytes}:{number}" for number in range(200 * MB // value_bytes)], b"v" * value_bytes
            for first in range(0, len(keys), 40):
                exchange(client, [["HSET", key, "field", value] for key in keys[first : first + 40]])
                in_use += keys[first : first + 40 : 10]
                client("TOUCH", *in_use)
        # The node acts on resident memory that has lasted for two seconds.
        time.sleep(3)
        for number in range(4000):
            client("SET", f"later:{number}", b"v" * 5000)
    trial.write_small_keys()


def medium_values(trial: Trial) -> None:
    """A few of these values fill a page of the allocator. New values must reuse the room of evicted values."""
    trial.start(1, "--maxmemory=1gb")
    trial.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    with trial.connect() as client:
        for number in range(10_000):
            client("SET", number, b"v" * 50_000)
    trial.write_small_keys()


def cold_loads(trial: Trial) -> None:
    """The data is twice the cap, and mostly on disk. Many clients at once then need several large values each."""
    trial.start(1, "--value-cache-bytes=64mb")
    value, count = b"v" * 4 * MIB, 200
    trial.prepare(Request(["SET", number, value], OK) for number in range(count))
    script = "return #redis.call('GET', KEYS[1]) + #redis.call('GET', KEYS[2])"

    def run_client(number: int) -> None:
        keys = [(number + offset) % count for offset in range(0, count, 25)]
        reads = [Request(["GETRANGE", key, 0, 0], b"v") for key in keys]
        requests = [
            [Request(["MGET", *keys[:3]], [value] * 3)],
            reads,
            [Request(["SETRANGE", keys[0], 0, "v"], len(value)), *reads],
            [Request(["EVAL", script, 2, *keys[:2]], 2 * len(value))],
            [Request(["BITOP", "AND", f"result-{number}", *keys[:4]], len(value))],
        ]
        trial.send(*requests[number % len(requests)], in_multi=number % 2 == 0)

    in_parallel(count, run_client)


def smaller_cap(trial: Trial) -> None:
    """The data is only 2 MB, but the writes that have replaced it fill a log segment that exceeds the new cap."""
    trial.start(1, "--segment-bytes=256mb", "--log-bytes-max=256mb")
    trial.prepare(recipes.large_set(f"key-{number % 8}", len(PIECE))[0] for number in recipes.pieces(250 * MB))
    trial.restart(TINY_CAP_BYTES)


def outgrown_while_down(trial: Trial) -> None:
    """A node returns to a shard that has grown beyond its cap, and catches up once most keys are deleted."""
    trial.start(3, cap_bytes=1536 * MIB)
    keys = [f"key-{number}" for number in recipes.pieces(300 * MB)]
    with trial.last_node_down(SMALL_CAP_BYTES):
        # The others may have to elect a leader.
        time.sleep(3)
        trial.prepare(recipes.large_set(key, len(PIECE))[0] for key in keys)
    small = trial.nodes[-1]
    small.process.wait_until("its replica pauses", lambda: "has paused" in small.process.output(), PATIENCE_S)
    # A node that went on would die within this time.
    time.sleep(5)
    trial.delete(*keys[8:])
    small.process.wait_until("it catches up", small.is_ready, PATIENCE_S)


def disk_after_flushall(trial: Trial) -> None:
    trial.start(1, cap_bytes=1024 * MIB)
    directory, size = trial.nodes[0].directory, 180 * MB
    # The judge needs its own small keys, so they are written again after FLUSHALL.
    kept = {key: trial.ask("GET", key) for key in trial.ask("KEYS", "*")}
    trial.nodes[0].call.pipeline(["SET", number, PIECE] for number in recipes.pieces(size))
    # A FLUSHALL that meets a long log causes a snapshot anyway, so the node must first finish compacting its log.
    target_bytes = settled(partial(disk_bytes, directory), 3) - size // 2
    trial.nodes[0].call.pipeline([["FLUSHALL"], *(["SET", key, value] for key, value in kept.items())])
    wait_until("the disk use follows the data down", lambda: disk_bytes(directory) < target_bytes, 10)
    trial.restart(SMALL_CAP_BYTES)


def disk_bytes(directory: Path) -> int:
    total = 0
    for path in directory.rglob("*"):
        # The node may delete a file meanwhile.
        with suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def export_stream(trial: Trial) -> None:
    trial.start(1)
    trial.prepare(recipes.stream("key", 100 * MB))
    trial.run_subcommand("export", str(trial.directory / "dump.rdb"))


def restore_beside_node(trial: Trial) -> None:
    """`sihai restore` runs in the node's cgroup, as it does in the node's pod."""
    trial.start(1)
    trial.prepare(recipes.stream("key", 100 * MB))
    backups = str(trial.directory / "backups")
    trial.run_subcommand("backup", "create", backups)
    trial.ask("FLUSHALL")
    trial.run_subcommand("restore", backups, prefix=trial.nodes[0].prefix)


def restore_full_node(trial: Trial) -> None:
    """The backup of a full node is restored under the same cap, from within the node's cgroup."""
    trial.start(1)
    fill(trial, 10_000)
    backups, keys = str(trial.directory / "backups"), trial.ask("DBSIZE")
    trial.run_subcommand("backup", "create", backups, prefix=trial.nodes[0].prefix)
    trial.ask("FLUSHALL")
    trial.run_subcommand("restore", backups, prefix=trial.nodes[0].prefix)
    expect("the restored keys", trial.ask("DBSIZE"), keys)


def restore_long_elements(trial: Trial) -> None:
    """Some elements were written while the nodes were empty, and are too long for a request to a filled node."""
    trial.start(3, cap_bytes=256 * MIB, shards=4)
    # The hash tag puts these keys into the last shard, which is restored last.
    values = {f"{{a}}long-{size}": random.Random(size).randbytes(size * MIB) for size in (18, 7)}
    trial.prepare(Request(["HSET", key, "field", value], 1) for key, value in values.items())
    with trial.connect() as client:
        for first in range(0, 5500, 100):
            client.pipeline(["SET", number, b"v" * 10_000, "EX", 1000] for number in range(first, first + 100))
    backups, keys = str(trial.directory / "backups"), trial.ask("DBSIZE")
    trial.run_subcommand("backup", "create", backups)
    trial.ask("FLUSHALL")
    trial.run_subcommand("restore", backups)
    require("Starting again" in (trial.directory / "restore.log").read_text(), "no element came too late")
    expect("the restored keys", trial.ask("DBSIZE"), keys)
    trial.delete(*map(str, range(5500)))
    for key, value in values.items():
        wait_until(
            "the value fits into a reply", partial(trial.send, Request(["HGET", key, "field"], value)), PATIENCE_S
        )


def restore_document(trial: Trial) -> None:
    """A document that has grown in small steps is too large for one RESTORE."""
    trial.start(3, cap_bytes=256 * MIB, shards=4)
    trial.ask("JSON.SET", "key", "$", '{"numbers":[]}')
    for first in range(0, 350_000, 10_000):
        trial.ask("JSON.ARRAPPEND", "key", "$.numbers", *range(first, first + 10_000))
    backups = str(trial.directory / "backups")
    trial.run_subcommand("backup", "create", backups)
    trial.ask("FLUSHALL")
    trial.run_subcommand("restore", backups)
    expect("the length of the array", trial.ask("JSON.ARRLEN", "key", "$.numbers"), [350_000])
    expect("two of its numbers", trial.ask("JSON.GET", "key", "$.numbers[77777,-1]"), b"[77777,349999]")


def large_subcommand(trial: Trial) -> None:
    """A subcommand loads a second copy of a full node's data into that node's cgroup. It must stop before the node dies."""
    trial.start(1)
    fill(trial, 200)
    trial.ask("SAVE")
    copy = shutil.copytree(trial.nodes[0].directory, trial.directory / "copy")
    try:
        trial.run_subcommand("export", f"--dir={copy}", str(trial.directory / "dump.rdb"), prefix=trial.nodes[0].prefix)
    except Failure as failure:
        require("stopped, because this command uses" in str(failure), str(failure))


def import_beside_node(recipe: Recipe, size: int, trial: Trial) -> None:
    """`sihai export` and `sihai import` run in the node's cgroup, and move the recipe's data out and in again."""
    trial.start(1)
    trial.prepare(recipe("key", size)[:-1])
    dump, prefix = str(trial.directory / "dump.rdb"), trial.nodes[0].prefix
    trial.run_subcommand("export", dump, prefix=prefix)
    trial.ask("FLUSHALL")
    trial.run_subcommand("import", dump, prefix=prefix)


def failed_import(trial: Trial) -> None:
    """A large key doesn't fit beside the key that it would replace. The import must leave no staging key behind."""
    trial.start(1)
    trial.prepare(recipes.hgetall("key", 100 * MB)[:-1])
    dump, keys = str(trial.directory / "dump.rdb"), trial.ask("DBSIZE")
    trial.run_subcommand("export", dump)
    with suppress(Failure):
        trial.run_subcommand("import", "--replace", dump)
    expect("the number of keys", trial.ask("DBSIZE"), keys)


def blocked_client_leaves(trial: Trial) -> None:
    """The client's disconnection is queued behind more input than the node buffers for a blocked client."""
    trial.start(1)
    with trial.connect() as client:
        client.send("BLPOP", "key", 0)
        wait_until("the client blocks", lambda: b"blocked_clients:1" in trial.ask("INFO", "clients"), PATIENCE_S)
        client.socket.settimeout(2)
        # The node may stop reading, or close the connection.
        with suppress(OSError):
            client.socket.sendall(encode("ECHO", PIECE) * len(recipes.pieces(100 * MB)))
    # The node gets a moment to notice the disconnection.
    time.sleep(1)
    trial.prepare([Request(["RPUSH", "key", "element"], 1, ["LLEN", "key"], 1)])


def random_mix(delay_ms: int, trial: Trial) -> None:
    """Many clients send random recipes to random nodes. Each client has its own keys, so it knows the right replies."""
    seed, seconds = os.environ.get("MEMORY_SEED", "1"), float(os.environ.get("MEMORY_SECONDS", "60"))
    # On a busy machine, a node that waits for the processor must not lose its leaderships.
    trial.start(4, "--election-timeout=5s", shards=4)
    for node in trial.nodes:
        node.ask("DEBUG", "DELAY", delay_ms)
    deadline = time.monotonic() + seconds

    def run_client(number: int) -> None:
        nonlocal deadline
        draw = random.Random(f"{seed}:{number}")
        try:
            while time.monotonic() < deadline:
                key, node = f"key-{number}-{draw.randrange(MIX_KEYS_PER_CLIENT)}", draw.randrange(len(trial.nodes))
                recipe = draw.choice(recipes.ALL)
                # Sizes range from 64 KiB to 64 MiB, and to 512 MiB if the client need not send that much.
                size = int(2 ** draw.uniform(16, 29 if recipe in recipes.AMPLIFYING else 26))
                trial.delete(key, recipes.sibling(key), node=node)
                trial.send_until_refused(recipe(key, size), node)
        finally:
            # A client that fails stops all the others.
            deadline = 0

    in_parallel(MIX_CLIENTS, run_client)


CASES: dict[str, Case] = {
    "xreadgroup-backlog": partial(single, 1, recipes.xreadgroup, 130 * MB),
    "lpop-backlog": partial(single, 1, recipes.lpop, 130 * MB),
    "unacknowledged-entries": unacknowledged_entries,
    "json-small-objects": partial(single, 3, recipes.json_objects, 21 * MB),
    "json-many-matches": partial(single, 3, recipes.json_matches, 500 * MB),
    "pipelined-zunionstore": partial(pipelined_copies, recipes.zunionstore, 24),
    "pipelined-copy": partial(then_snapshot, partial(pipelined_copies, recipes.copy, 24)),
    "rename-large-hash": partial(renames_across_shards, 1, 800_000),
    "rename-medium-hash": partial(renames_across_shards, 1, 400_000),
    "rename-many-hashes": partial(renames_across_shards, 8, 120_000),
    "rename-full-list": rename_full_list,
    "document-of-objects": partial(then_snapshot, partial(growing_document, '{"id":1}')),
    "document-of-strings": partial(then_snapshot, partial(growing_document, f'"{"v" * 1000}"')),
    "mgets-from-many-clients": mgets_from_many_clients,
    "many-large-scripts": partial(scripts_from_many_clients, 16, 4, 3 * MB),
    "many-medium-scripts": partial(scripts_from_many_clients, 50, 35, 100_000),
    "lcs-behind-mset": lcs_behind_mset,
    "tiny-commands-in-multi": tiny_commands_in_multi,
    "tiny-commands-executed": partial(tiny_commands_from_many_clients, True),
    "tiny-commands-queued": partial(tiny_commands_from_many_clients, False),
    "replies-of-one-node": partial(replies_across_shards, 1, "primary"),
    "replies-of-one-leader": partial(replies_across_shards, 4, "primary"),
    "replies-of-many-leaders": partial(replies_across_shards, 4, "spread"),
    "read-behind-waiting": read_behind_waiting_pipeline,
    "contended-transactions": contended_transactions,
    "high-maxmemory": high_maxmemory,
    "bloom-filter": partial(then_snapshot, partial(single, 1, recipes.bloom_filter, 480 * MB)),
    "setbits-in-multi": partial(then_snapshot, setbits_in_multi),
    "smaller-cap": smaller_cap,
    "large-hgetall": large_hgetall,
    "all-keys": all_keys,
    "large-set": partial(single, 3, recipes.large_set, 130 * MIB),
    "export-stream": export_stream,
    "hget-from-many-clients": hget_from_many_clients,
    "set-from-many-clients": set_from_many_clients,
    "unread-values": partial(unread_replies, 4, [["GET", "key"]]),
    "unread-transactions": partial(unread_replies, 3, [["MULTI"], ["INCR", "n"], ["GET", "key"], ["EXEC"]]),
    "unread-scripts": partial(unread_replies, 3, [["EVAL", "return redis.call('GET', KEYS[1])", 1, "key"]]),
    "unread-script-texts": partial(unread_replies, 1, [["EVAL", "return string.rep('x', 8000000)", 0]]),
    "unread-searches": partial(unread_replies, 1, [["FT.SEARCH", "index", "*", "LIMIT", 0, 50]]),
    "unread-listings": partial(unread_replies, 1, [["KEYS", "*"]]),
    "unread-command-docs": partial(unread_replies, 1, [["COMMAND", "DOCS"]] * 20),
    "many-stream-readers": partial(fan_out, 1, XREAD, ["XADD", "stream", "*", "field"]),
    "remote-stream-readers": partial(fan_out, 4, XREAD, ["XADD", "stream", "*", "field"]),
    "many-monitors": partial(fan_out, 1, ["MONITOR"], ["SET", "key"]),
    "idle-clients": idle_clients,
    "merged-sketches": merged_sketches,
    "many-watches": partial(connection_state, lambda keys: [["WATCH", *keys]]),
    "many-channels": partial(connection_state, lambda channels: [["SUBSCRIBE", *channels]]),
    "many-blocked-keys": partial(connection_state, lambda keys: [["BLPOP", *keys, 0]]),
    "many-tracked-keys": partial(connection_state, lambda keys: [["CLIENT", "TRACKING", "ON"], ["MGET", *keys]]),
    "repeated-command-docs": partial(unread_replies, 1, [["COMMAND", "DOCS", *["set"] * 200_000]], count=1),
    "unread-10kb-by-thousands": partial(thousands_not_reading, 10_000),
    "unread-60kb-by-thousands": partial(thousands_not_reading, 60_000),
    "unread-at-backstop": partial(clients_at_backstop, encode("GET", "key") * 1000),
    "uploads-at-backstop": partial(clients_at_backstop, encode("SET", "key", b"v" * 900_000)[:-9]),
    "long-key-names": partial(long_names, lambda number, name: [["RENAME", number, name]]),
    "long-consumer-names": partial(
        long_names, lambda _, name: [["XREADGROUP", "GROUP", "group", name, "STREAMS", "stream", ">"]]
    ),
    **available.CASES,
    **clients.CASES,
    **scripts.CASES,
    **search.CASES,
    "many-subscribers": many_subscribers,
    "patterns-large-message": partial(many_patterns, 400, 1, 2 * MB),
    "patterns-small-message": partial(many_patterns, 100, 1500, 2000),
    "stalled-subscribers": stalled_subscribers,
    "script-writes-80mb": partial(single, 3, recipes.script_writes, 80 * MB),
    "script-writes-180mb": partial(single, 1, recipes.script_writes, 180 * MB),
    "scripts-delete-first": scripts_delete_first,
    "script-setbit": partial(then_snapshot, partial(single, 1, recipes.script_setbit, 512 * MIB)),
    "growing-fields": partial(growing_elements, lambda n, text: ["HSET", "key", n, text], lambda n: ["HDEL", "key", n]),
    "growing-members": partial(
        growing_elements, lambda n, text: ["ZADD", "key", n, text], lambda n: ["ZREMRANGEBYSCORE", "key", n, n]
    ),
    "mapping-churn": mapping_churn,
    "diagnostic-logs": diagnostic_logs,
    "fragmented-cache": fragmented_cache,
    "medium-values": medium_values,
    "growing-documents": partial(
        growing_elements,
        lambda n, text: ["HSET", f"document:{n}", "tag", text],
        lambda n: ["DEL", f"document:{n}"],
        setup=[["FT.CREATE", "index", "PREFIX", 1, "document:", "SCHEMA", "tag", "TAG"]],
        copies=2,
    ),
    "growing-available": partial(
        growing_elements,
        lambda n, text: ["HSET", "key", n, text],
        lambda n: ["HDEL", "key", n],
        setup=[["DATABASE", "CREATE", "carts", "MODE", "available"], ["SELECT", "carts"]],
        copies=2,
    ),
    "growing-values": growing_values,
    "cold-loads": cold_loads,
    "restore-beside-node": restore_beside_node,
    "restore-full-node": restore_full_node,
    "restore-long-elements": restore_long_elements,
    "restore-document": restore_document,
    "large-subcommand": large_subcommand,
    "outgrown-while-down": outgrown_while_down,
    "import-beside-node": partial(import_beside_node, recipes.hgetall, 60 * MB),
    "failed-import": failed_import,
    "disk-after-flushall": disk_after_flushall,
    "blocked-client-leaves": blocked_client_leaves,
    "random-mix": partial(random_mix, 0),
    "distant-mix": partial(random_mix, 20),
}
