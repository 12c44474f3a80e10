"""Requests that need much memory, with their right replies.

A recipe takes an absent key and a size in bytes, and returns requests to send in turn. The last request needs about
that size, or a multiple of it. The requests before the last one build its data in small pieces. A recipe writes only
its key and the key's `sibling`.
"""

import json
import math
from collections.abc import Callable
from itertools import chain

from harness.resp import pairs

from .survival import Request

Recipe = Callable[[str, int], list[Request]]

OK = b"OK"
PIECE = b"v" * 250_000
ELEMENT_BYTES = 250


def sibling(key: str) -> str:
    """A second key in the slot of `key`."""
    return f"{{{key}}}:sibling"


def pieces(size: int) -> range:
    """The numbers, from 1, of the pieces that make up `size` bytes."""
    return range(1, math.ceil(size / len(PIECE)) + 1)


def batches(size: int) -> list[range]:
    """The numbers, from 0, of the small elements that make up `size` bytes, with one range for each piece."""
    count = len(PIECE) // ELEMENT_BYTES
    return [range((piece - 1) * count, piece * count) for piece in pieces(size)]


def large_set(key: str, size: int) -> list[Request]:
    return [Request(["SET", key, b"v" * size], OK, ["STRLEN", key], size)]


def large_get(key: str, size: int) -> list[Request]:
    return [*large_set(key, size), Request(["GET", key], lambda value: len(value) == value.count(b"v") == size)]


def hgetall(key: str, size: int) -> list[Request]:
    value, writes, fields = b"v" * ELEMENT_BYTES, [], dict[bytes, bytes]()
    for numbers in batches(size):
        added = {b"%d" % number: value for number in numbers}
        fields |= added
        writes.append(Request(["HSET", key, *chain(*added.items())], len(added), ["HLEN", key], len(fields)))
    return [*writes, Request(["HGETALL", key], lambda reply: pairs(reply) == fields)]


def lpop(key: str, size: int) -> list[Request]:
    writes = [Request(["RPUSH", key, PIECE], number, ["LLEN", key], number) for number in pieces(size)]
    return [*writes, Request(["LPOP", key, len(writes)], [PIECE] * len(writes), ["LLEN", key], 0)]


def stream(key: str, size: int) -> list[Request]:
    return [Request(["XADD", key, n, "field", PIECE], b"%d-0" % n, ["XLEN", key], n) for n in pieces(size)]


def create_group(key: str, group: str) -> Request:
    return Request(["XGROUP", "CREATE", key, group, 0], OK)


def read_group(key: str, group: str, count: int, value: bytes) -> Request:
    """A consumer of a new group reads all `count` entries of a stream, and acknowledges none."""
    entries = [[b"%d-0" % number, [b"field", value]] for number in range(1, count + 1)]
    read = ["XREADGROUP", "GROUP", group, "consumer", "STREAMS", key, ">"]
    return Request(read, [[key.encode(), entries]], ["XPENDING", key, group], lambda summary: summary[0] == count)


def xreadgroup(key: str, size: int) -> list[Request]:
    return [*stream(key, size), create_group(key, "group"), read_group(key, "group", len(pieces(size)), PIECE)]


def sorted_set(key: str, size: int) -> list[Request]:
    requests = []
    for numbers in batches(size):
        members = [word for number in numbers for word in (str(number), f"{number:0{ELEMENT_BYTES}}")]
        requests.append(Request(["ZADD", key, *members], len(numbers), ["ZCARD", key], numbers.stop))
    return requests


def zunionstore(key: str, size: int, target: str | None = None) -> list[Request]:
    writes, target = sorted_set(key, size), target or sibling(key)
    count = writes[-1].effect
    return [*writes, Request(["ZUNIONSTORE", target, 1, key], count, ["ZCARD", target], count)]


def copy(key: str, size: int, target: str | None = None) -> list[Request]:
    writes, target = sorted_set(key, size), target or sibling(key)
    return [*writes, Request(["COPY", key, target], 1, ["ZCARD", target], writes[-1].effect)]


def json_objects(key: str, size: int) -> list[Request]:
    """A document of small objects, which take much more memory than their text."""
    count = size // len('{"a":1},')
    return [Request(["JSON.SET", key, "$", "[" + ",".join(['{"a":1}'] * count) + "]"], OK, ["EXISTS", key], 1)]


def json_matches(key: str, size: int) -> list[Request]:
    """One short command that writes a string to every element of an array."""
    count = 5000
    text = "v" * (size // count)
    return [
        Request(["JSON.SET", key, "$", json.dumps([""] * count)], OK, ["EXISTS", key], 1),
        Request(["JSON.SET", key, "$[*]", f'"{text}"'], OK, ["JSON.STRLEN", key, "$[0]"], [len(text)]),
    ]


def lcs(key: str, size: int) -> list[Request]:
    """The table of LCS has one bit for each pair of positions in the two texts, which may have about 11,000 bytes."""
    text = b"v" * min(math.isqrt(size * 8), 11_000)
    return [
        Request(["MSET", key, text, sibling(key), text], OK, ["STRLEN", key], len(text)),
        Request(["LCS", key, sibling(key)], text),
    ]


def bloom_filter(key: str, size: int) -> list[Request]:
    """At this error rate, a filter takes about two bytes for each item."""
    return [Request(["BF.RESERVE", key, "0.001", size // 2], OK, ["EXISTS", key], 1)]


def setbit(key: str, size: int) -> list[Request]:
    return [Request(["SETBIT", key, size * 8 - 1, 1], 0, ["STRLEN", key], size)]


def script_setbit(key: str, size: int) -> list[Request]:
    script = "return redis.call('SETBIT', KEYS[1], ARGV[1], 1)"
    return [Request(["EVAL", script, 1, key, size * 8 - 1], 0, ["STRLEN", key], size)]


def script_writes(key: str, size: int) -> list[Request]:
    script = "for n = 1, ARGV[1] do redis.call('HSET', KEYS[1], n, ARGV[2]) end return redis.call('HLEN', KEYS[1])"
    count = len(pieces(size))
    return [Request(["EVAL", script, 1, key, count, PIECE], count, ["HLEN", key], count)]


# These recipes send little, whatever their size.
AMPLIFYING: list[Recipe] = [json_matches, lcs, bloom_filter, setbit, script_setbit, script_writes]
ALL: list[Recipe] = [*AMPLIFYING, large_get, hgetall, lpop, xreadgroup, zunionstore, copy, json_objects]
