"""The cases of `system-tests/memory` for available databases, whose nodes exchange deltas and repairs instead of a log."""

import os
import random
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness.checks import expect, require, wait_until
from harness.resp import Client, ReplyError

from .recipes import OK
from .survival import CAP_BYTES, MB, MIB, PATIENCE_S, Case, Trial, Words, exchange, in_parallel, is_oom


def delete_available_set(trial: Trial) -> None:
    trial.start(1)
    trial.ask("DATABASE", "CREATE", "carts", "MODE", "available")
    with trial.connect() as client:
        client("SELECT", "carts")
        exchange(client, [["SADD", "set", *range(first, first + 5000)] for first in range(0, 2 * MB, 5000)])
        expect("the deleted keys", client("DEL", "set"), 1)


def start_available(trial: Trial, nodes: int, *flags: str, cap_bytes: int = CAP_BYTES) -> None:
    """Starts nodes with the available database `carts`."""
    trial.start(nodes, *flags, cap_bytes=cap_bytes)
    trial.ask("DATABASE", "CREATE", "carts", "MODE", "available")
    for node in range(nodes):
        with trial.connect(node) as client:
            wait_until("all nodes know the database", partial(is_selected, client, "carts"))


def is_selected(client: Client, database: str) -> bool:
    return exchange(client, [["SELECT", database]]) == [OK]


def write_available(trial: Trial, node: int, commands: list[Words]) -> None:
    """Sends a pipeline to the database `carts`. Its commands may be refused, but must get no other error."""
    with trial.connect(node) as client:
        client("SELECT", "carts")
        for reply in exchange(client, commands):
            require(
                not isinstance(reply, ReplyError) or is_oom(reply) or reply.code == "EXECABORT", f"a write got {reply}"
            )


def lengths(trial: Trial, node: int) -> dict[bytes, object] | None:
    """The length of each string that a node has in the database `carts`, unless the node is still starting."""
    with trial.connect(node) as client:
        selected, keys = exchange(client, [["SELECT", "carts"], ["KEYS", "*"]])
        if selected != OK or isinstance(keys, ReplyError):
            return None
        return dict(zip(keys, exchange(client, [["STRLEN", key] for key in keys]), strict=True))


def await_convergence(trial: Trial) -> None:
    def agree() -> bool:
        first, *others = (lengths(trial, node) for node in range(len(trial.nodes)))
        return first is not None and all(other == first for other in others)

    wait_until("all nodes have the same strings", agree, PATIENCE_S, 0.2)


def available_writes(nodes: int, clients: int, commands: Callable[[str], list[Words]], trial: Trial) -> None:
    """The clients of all nodes write at once, and faster than the nodes merge each other's deltas."""
    start_available(trial, nodes)
    for _ in range(3):
        in_parallel(clients, lambda number: write_available(trial, number % nodes, commands(f"key-{number}")))
        await_convergence(trial)
        write_available(trial, 0, [["FLUSHDB"]])


def large_transaction(key: str) -> list[Words]:
    keys = [f"{key}:{number}" for number in range(5)]
    sets: list[Words] = [["SET", key, b"v" * MIB] for key in keys]
    commands: list[Words] = [["MULTI"], *sets, ["EXEC"], ["DEL", *keys]]
    return commands * 2


def largest_strings(key: str) -> list[Words]:
    sets: list[Words] = [["SET", key, b"v" * size * MIB] for size in (8, 16, 30)]
    ranges: list[Words] = [["SETRANGE", f"{key}:{size}", size * MIB, "v"] for size in (8, 16, 30)]
    return sets + ranges


def resent_values(key: str) -> list[Words]:
    """Each of these small commands sends a large value to the other nodes."""
    script = "for _ = 1, 3 do redis.call('APPEND', KEYS[1], 'v') end"
    append: Words = ["APPEND", key, "v"]
    changes: list[list[Words]] = [
        [append],
        [["SETRANGE", key, 1, "w"]],
        [["EVAL", script, 1, key]],
        [["MULTI"], append, append, ["EXEC"]],
    ]
    first: Words = ["SET", key, b"v" * 3 * MIB]
    return [first, *(command for commands in changes for command in commands * 20)]


def renamed_value(trial: Trial) -> None:
    start_available(trial, 3)
    with trial.connect() as client:
        client.pipeline([["SELECT", "carts"], ["SET", "one", b"v" * 5 * MIB]])
        # After a refused RENAME, the next one finds no key.
        exchange(client, [["RENAME", "one", "other"], ["RENAME", "other", "one"]] * 100)
    await_convergence(trial)
    expect("the length of the value", list((lengths(trial, 2) or {}).values()), [5 * MIB])


def stored_unions(trial: Trial) -> None:
    """The log of these short commands makes far more deltas than fit under the cap, again at each restart."""
    start_available(trial, 1, cap_bytes=256 * MIB)
    write_available(trial, 0, [["SADD", "set", *(f"{number:050}" for number in range(30_000))]])
    for _ in range(100):
        write_available(trial, 0, [["SUNIONSTORE", "union", "set"]])


def restored_hash(trial: Trial) -> None:
    """A hash that is too large to be renamed under the cap is restored with all its fields, and without a TTL."""
    start_available(trial, 3, cap_bytes=256 * MIB)
    fill(trial, lambda number: ["HSET", "hash", number, b"v" * 1000], 20_000)
    backups = str(trial.directory / "backups")
    trial.run_subcommand("backup", "create", backups)
    write_available(trial, 0, [["FLUSHDB"]])
    trial.ask("FLUSHALL")
    trial.run_subcommand("restore", backups)
    trial.write_small_keys()

    def is_restored(node: int) -> bool:
        with trial.connect(node) as client:
            replies = exchange(client, [["SELECT", "carts"], ["KEYS", "*"], ["HLEN", "hash"], ["TTL", "hash"]])
            return replies == [OK, [b"hash"], 20_000, -1]

    wait_until("all nodes have the hash", lambda: all(map(is_restored, range(3))), PATIENCE_S)


def restored_strings(trial: Trial) -> None:
    """Strings that are too large for APPEND under the cap are restored: a bitmap, and others with a TTL."""
    start_available(trial, 3, cap_bytes=256 * MIB)
    values = {f"text-{number}": random.Random(number).randbytes(4 * MIB) for number in range(5)}
    offsets = [number * 800_003 for number in range(110)]
    checks: list[Words] = [["STRLEN", "bitmap"], ["BITCOUNT", "bitmap"], ["TTL", "bitmap"]]
    checks += [["GETBIT", "bitmap", offset] for offset in offsets]
    checks += [[name, key] for key in values for name in ("GET", "PEXPIRETIME")]

    def state(node: int) -> list[object]:
        with trial.connect(node) as client:
            client("SELECT", "carts")
            return [exchange(client, [words])[0] for words in checks]

    write_available(trial, 0, [["SET", key, value, "EX", 1000] for key, value in values.items()])
    write_available(trial, 0, [["SETBIT", "bitmap", offset, 1] for offset in offsets])
    before, backups = state(0), str(trial.directory / "backups")
    expect("the bits and the last text", (before[1], before[-2]), (len(offsets), values["text-4"]))
    trial.run_subcommand("backup", "create", backups)
    write_available(trial, 0, [["FLUSHDB"]])
    trial.ask("FLUSHALL")
    trial.run_subcommand("restore", backups)
    trial.write_small_keys()
    wait_until("all nodes have the strings", lambda: all(state(node) == before for node in range(3)), PATIENCE_S)


def delete_all_data(write: Callable[[int], Words], deletion: Words, trial: Trial) -> None:
    """One command deletes all data of three full nodes, and the other two must merge that deletion."""
    start_available(trial, 3, "--election-timeout=5s", cap_bytes=256 * MIB)
    fill(trial, write)
    with trial.connect() as client:
        client.pipeline([["SELECT", "carts"], deletion])
    empty = {str([OK, 0])}
    wait_until("all nodes are empty", lambda: key_counts(trial) == empty, PATIENCE_S)


def members_of_one_set(number: int) -> Words:
    return ["SADD", "key", *range(50 * number, 50 * number + 50)]


def await_set_size(trial: Trial, size: int) -> None:
    def has_size(node: int) -> bool:
        with trial.connect(node) as client:
            return exchange(client, [["SELECT", "carts"], ["SCARD", "key"]]) == [OK, size]

    wait_until(f"all nodes have {size} members", lambda: all(map(has_size, range(3))), PATIENCE_S)


def start_with_large_set(trial: Trial) -> int:
    """Starts three nodes and nearly fills them with one set. Returns the size of that set."""
    start_available(trial, 3, "--election-timeout=5s", cap_bytes=256 * MIB)
    fill(trial, members_of_one_set, 38_000)
    await_set_size(trial, 1_900_000)
    return 1_900_000


def repaired_large_set(trial: Trial) -> None:
    """A node misses a few removals from a large set. The repair divides that set into ranges."""
    size = start_with_large_set(trial)
    with trial.last_node_down(256 * MIB):
        write_available(trial, 0, [["SREM", "key", *range(10)]])
        # The others then no longer have the delta that the node has missed.
        time.sleep(5)
    trial.nodes[-1].ready(PATIENCE_S)
    await_set_size(trial, size - 10)


def expired_in_partition(is_extended: bool, trial: Trial) -> None:
    """A large set expires on an isolated node, while the others extend its TTL, or begin a new set."""
    size = start_with_large_set(trial)
    write_available(trial, 0, [["EXPIRE", "key", 6]])
    time.sleep(2)
    trial.ask("DEBUG", "ISOLATE", 1, node=2)
    if is_extended:
        write_available(trial, 0, [["PERSIST", "key"]])
    time.sleep(6)
    write_available(trial, 0, [["SADD", "key", "new"]])
    trial.ask("DEBUG", "ISOLATE", 0, node=2)
    await_set_size(trial, size + 1 if is_extended else 1)


def counters(command: str, number: int) -> Words:
    return ["EVAL", f"for i = ARGV[1], ARGV[1] + 49 do redis.call({command}) end", 0, number * 50]


def flush_counters_of_peer(trial: Trial) -> None:
    """A flush must remember another node's counters. If it is refused, it fits once enough keys are deleted."""
    start_available(trial, 3, "--election-timeout=5s", cap_bytes=256 * MIB)
    fill(trial, partial(counters, "'INCR', i"))
    wait_until("all nodes have the keys", lambda: len(key_counts(trial)) == 1, PATIENCE_S)
    with trial.connect(1) as client:
        client("SELECT", "carts")
        deleted = 0
        while is_oom(exchange(client, [["FLUSHDB"]])[0]):
            require(client("DBSIZE") > 0, "an empty database can't be flushed")
            for first in range(deleted, deleted + 20_000, 1000):
                client("DEL", *range(first, first + 1000))
            deleted += 20_000
    wait_until("all nodes are empty", lambda: key_counts(trial) == {str([OK, 0])}, PATIENCE_S)


def members_of_long_key(trial: Trial) -> None:
    """A delta names its key once for all members."""
    start_available(trial, 3, cap_bytes=256 * MIB)
    write_available(trial, 0, [["SADD", b"k" * 100_000, *range(5000)]])
    wait_until("all nodes have the key", lambda: key_counts(trial) == {str([OK, 1])}, PATIENCE_S)


def string(name: str, number: int) -> Words:
    return ["SET", f"{name}{number}", b"v" * 1000]


def tiny_strings(name: str, number: int) -> Words:
    return ["MSET", *(word for part in range(50) for word in (f"{name}{number}.{part}", part))]


def scored_members(name: str, number: int) -> Words:
    return ["ZADD", f"{name}{number % 8}", *(word for part in range(50) for word in (part, f"{number:08}.{part:03}"))]


def small_set(name: str, number: int) -> Words:
    return ["SADD", f"{name}{number}", 1]


def fill(trial: Trial, write: Callable[[int], Words], count: int = MB, node: int = 0) -> None:
    """Sends `count` writes to the database `carts`, or fewer if it is full before."""
    with trial.connect(node) as client:
        client("SELECT", "carts")
        for first in range(0, count, 100):
            if any(map(is_oom, exchange(client, [write(number) for number in range(first, first + 100)]))):
                return


def key_counts(trial: Trial) -> set[object]:
    """The nodes' replies to DBSIZE in the database `carts`."""
    counts = set[object]()
    for node in range(len(trial.nodes)):
        with trial.connect(node) as client:
            counts.add(str(exchange(client, [["SELECT", "carts"], ["DBSIZE"]])))
    return counts


def refilled_while_down(write: Callable[[str, int], Words], count: int, trial: Trial) -> None:
    """A node with the data of `count` writes returns after the others have replaced all keys, and are full.

    Its repair must fit or pause. A node without data must be able to take all of it.
    """
    start_available(trial, 3, cap_bytes=256 * MIB)
    fill(trial, partial(write, "old"), count)
    wait_until("all nodes have the keys", lambda: len(key_counts(trial)) == 1, PATIENCE_S)
    with trial.last_node_down(256 * MIB):
        write_available(trial, 0, [["FLUSHDB"]])
        time.sleep(3)
        fill(trial, partial(write, "new"))
        # The others then no longer have the deltas that the node has missed.
        time.sleep(5)
    returned = trial.nodes[-1]

    def has_paused() -> bool:
        return count > 0 and "no room to merge" in returned.process.output()

    returned.process.wait_until("it starts", lambda: has_paused() or returned.is_ready(), PATIENCE_S)
    # The node finishes or repeats its attempt within this time.
    time.sleep(10)
    returned.process.wait_until("it merges", lambda: has_paused() or len(key_counts(trial)) == 1, PATIENCE_S)
    write_available(trial, 0, [["FLUSHDB"]])
    await_convergence(trial)


def flushed_after_partition(trial: Trial) -> None:
    """Both sides of a partition fill up, and then the majority is flushed. Its repair must fit or pause."""
    start_available(trial, 3, cap_bytes=256 * MIB)
    trial.ask("DEBUG", "ISOLATE", 1, node=2)
    time.sleep(2)
    fields = [word for field in range(10) for word in (field, b"v" * 200)]
    in_parallel(2, lambda side: fill(trial, lambda number: ["HSET", f"{side}:{number}", *fields], node=2 * side))
    trial.ask("DEBUG", "ISOLATE", 0, node=2)
    time.sleep(10)
    write_available(trial, 0, [["FLUSHDB"]])
    time.sleep(10)
    require(len(key_counts(trial)) == 1 or "no room to merge" in trial.nodes[0].process.output(), "no pause is reported")
    # The report advises this way out: deleting keys through the node that is full.
    for first in range(0, 12_000, 100):
        write_available(trial, 2, [["DEL", *(f"1:{number}" for number in range(first, first + 100))]])
    wait_until("all nodes have the same keys", lambda: len(key_counts(trial)) == 1, PATIENCE_S)


def repair_without_room(trial: Trial) -> None:
    """Both sides of a partition fill up. Each attempt to merge them writes a snapshot, so attempts must be rare."""
    start_available(trial, 3, cap_bytes=256 * MIB)
    trial.ask("DEBUG", "ISOLATE", 1, node=2)
    time.sleep(2)
    in_parallel(2, lambda side: fill(trial, lambda number: ["SET", f"{side}:{number}", b"v" * 4000], node=2 * side))
    trial.ask("DEBUG", "ISOLATE", 0, node=2)

    def written_bytes() -> int:
        lines = Path(f"/proc/{trial.nodes[0].process.child.pid}/io").read_text().splitlines()
        return int(dict(line.split(": ") for line in lines)["write_bytes"])

    time.sleep(30)
    before = written_bytes()
    time.sleep(20)
    require(written_bytes() - before < 250 * MB, f"an idle node has written {written_bytes() - before} bytes")
    for node in (0, 2):
        write_available(trial, node, [["FLUSHDB"]])
    await_convergence(trial)


def available_cache(trial: Trial) -> None:
    """The values of a cache grow. One node is down for a while, and must then replace all its keys."""
    start_available(trial, 3, "--maxmemory=1gb")
    trial.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")

    def write(value_bytes: int, client: int) -> None:
        value, count = b"v" * value_bytes, max(1, MIB // value_bytes)
        for batch in range(100 * MB // (count * value_bytes)):
            keys = [f"{value_bytes}:{client}:{batch}:{number}" for number in range(count)]
            write_available(trial, client % len(trial.nodes), [["SET", key, value] for key in keys])

    for value_bytes in (10_000, 300_000, 2 * MIB):
        in_parallel(4, partial(write, value_bytes))
    with trial.last_node_down(CAP_BYTES):
        in_parallel(4, partial(write, MIB))
    wait_until("the node returns", trial.nodes[2].is_ready, PATIENCE_S)
    await_convergence(trial)
    write_available(trial, 0, [["FLUSHDB"]])
    await_convergence(trial)
    trial.write_small_keys()


def outgrown_while_down(flags: list[str], trial: Trial) -> None:
    """A node returns to a database that has grown beyond its cap, and merges it once most keys are deleted."""
    start_available(trial, 3, *flags, cap_bytes=1536 * MIB)
    with trial.last_node_down(256 * MIB):
        for number in range(600):
            write_available(trial, 0, [["SET", number, b"v" * 400_000]])
    small = trial.nodes[-1]

    def is_reported() -> bool:
        return b"merge_paused" in trial.ask("SIHAI", "STATUS")

    small.process.wait_until("its merge pauses", is_reported, PATIENCE_S)
    write_available(trial, 0, [["DEL", number] for number in range(20, 600)])
    await_convergence(trial)
    expect("the keys of the returned node", len(lengths(trial, 2) or {}), 20)
    wait_until("the fault ends", lambda: not is_reported(), 10)


def random_commands(draw: random.Random, key: str, other: str) -> list[Words]:
    """Commands that build a value of 64 KiB to 16 MiB, and then copy, rewrite or read it many times."""
    size = int(2 ** draw.uniform(16, 24))
    step = draw.choice([1000, 1000, size // 100 * 2])
    numbers = [range(first, first + step) for first in range(0, size // 200, step)]
    strings: list[Words] = [["APPEND", key, "v"], ["SETRANGE", other, size, "v"], ["GETSET", other, "v"], ["GET", key]]
    bitmaps: list[Words] = [["BITOP", "NOT", other, key], ["SETBIT", other, size * 8, 1], ["APPEND", key, "v"]]
    kinds: list[tuple[list[Words], list[Words]]] = [
        ([["SET", key, b"v" * size]], strings),
        ([["SETBIT", key, size * 8, 1]], bitmaps),
        ([["SADD", key, *part] for part in numbers], [["SUNIONSTORE", other, key], ["SMEMBERS", key]]),
        ([["ZADD", key, *sorted([*part, *part])] for part in numbers], [["ZUNIONSTORE", other, 1, key]]),
        ([["HSET", key, *part] for part in numbers], [["HGETALL", key], ["EXPIRE", key, 1000], ["PERSIST", key]]),
    ]
    build, uses = draw.choice(kinds)
    uses = [*uses, ["COPY", key, other, "REPLACE"], ["DEL", other]]
    commands = draw.choices(uses, k=draw.choice([1, 4, 16]))
    if draw.random() < 0.3:
        commands = [["MULTI"], *commands, ["EXEC"]]
    return [["DEL", key, other], *build, *commands, ["RENAME", key, other]]


def random_mix(trial: Trial) -> None:
    """Two clients of each node send random commands to their own keys. Afterwards all nodes must agree."""
    seed, seconds = os.environ.get("MEMORY_SEED", "1"), float(os.environ.get("MEMORY_SECONDS", "60"))
    start_available(trial, 3, "--election-timeout=5s")
    deadline = time.monotonic() + seconds

    def run_client(number: int) -> None:
        draw = random.Random(f"{seed}:{number}")
        with trial.connect(number % 3) as client:
            client("SELECT", "carts")
            while time.monotonic() < deadline:
                for reply in exchange(client, random_commands(draw, f"key-{number}", f"other-{number}")):
                    # After a refused write, a later command may find no key, or one of another type.
                    is_expected = not isinstance(reply, ReplyError) or reply.code in ("ERR", "WRONGTYPE", "EXECABORT")
                    require(is_expected or is_oom(reply), f"a command got {reply}")

    in_parallel(6, run_client)
    wait_until("all nodes have the same keys", lambda: len(key_counts(trial)) == 1, PATIENCE_S)


CASES: dict[str, Case] = {
    "delete-available-set": delete_available_set,
    "available-delete-members": partial(delete_all_data, members_of_one_set, ["DEL", "key"]),
    "available-repair-members": repaired_large_set,
    "available-extended-members": partial(expired_in_partition, True),
    "available-expired-members": partial(expired_in_partition, False),
    "available-flush-members": partial(delete_all_data, partial(scored_members, "key"), ["FLUSHDB"]),
    "available-flush-strings": partial(delete_all_data, partial(tiny_strings, "key"), ["FLUSHDB"]),
    "available-delete-counters": partial(delete_all_data, partial(counters, "'HINCRBY', 'key', i, 1"), ["DEL", "key"]),
    "available-flush-counters": partial(delete_all_data, partial(counters, "'INCR', i"), ["FLUSHDB"]),
    "available-flush-of-peer": flush_counters_of_peer,
    "available-long-key": members_of_long_key,
    "available-transactions": partial(available_writes, 3, 30, large_transaction),
    "available-strings": partial(available_writes, 3, 3, largest_strings),
    "available-strings-alone": partial(available_writes, 1, 3, largest_strings),
    "available-appends": partial(available_writes, 3, 6, resent_values),
    "available-renames": renamed_value,
    "available-unions": stored_unions,
    "available-restore-hash": restored_hash,
    "available-restore-strings": restored_strings,
    "available-refill-strings": partial(refilled_while_down, string, MB),
    "available-refill-zsets": partial(refilled_while_down, scored_members, 5500),
    "available-refill-sets": partial(refilled_while_down, small_set, 90_000),
    "available-refill-empty": partial(refilled_while_down, tiny_strings, 0),
    "available-flushed-side": flushed_after_partition,
    "available-without-room": repair_without_room,
    "available-mix": random_mix,
    "available-cache": available_cache,
    "available-outgrown": partial(outgrown_while_down, []),
    "available-outgrown-cold": partial(outgrown_while_down, ["--value-cache-bytes=16mb"]),
}
